"""The configuration files: node.toml, cluster.toml and access.toml. Begin with settings.py."""
