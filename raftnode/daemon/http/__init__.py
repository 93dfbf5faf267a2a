"""The HTTP endpoint for metrics and probes. Begin with server.py; the responses are in probes.py."""
