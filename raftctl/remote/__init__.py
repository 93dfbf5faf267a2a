"""Reaches the machines of nodes: ssh.py runs a script there, and tls_files.py has those that install TLS files."""
