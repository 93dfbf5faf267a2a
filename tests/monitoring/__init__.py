"""The alerts and the dashboard in examples/clusters/monitoring."""
