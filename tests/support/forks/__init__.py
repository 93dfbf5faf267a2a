"""Starts the programs of process tests as forks, because loading their modules takes most of a node's CPU time.

server.py               has loaded a program, and forks for each request
client.py               runs the servers, and starts a node whose process the test can signal and inspect
site/sitecustomize.py   hands a program over to a server if a script or `cluster up` has started it

tests/README.md says which programs still start for real.
"""
