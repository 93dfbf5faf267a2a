"""The commands, grouped by subject. Begin with whoami.py, a short model."""
