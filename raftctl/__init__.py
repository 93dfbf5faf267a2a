"""The command line. Begin with main.py; cli/registry.py lists every command with its module in commands/."""
