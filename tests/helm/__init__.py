"""The chart in packaging/helm."""
