"""What both programs share: settings, cluster.toml, errors and exit codes. Begin with settings.py."""
