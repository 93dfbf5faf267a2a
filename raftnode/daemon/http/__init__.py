"""The HTTP endpoint for metrics and probes. Begin with server.py.

server.py       the endpoint, which only answers GET and HEAD
connection.py   one connection to it
probes.py       its responses
"""
