"""raftctl tls: certificates, tokens and revocations. Begin with commands.py.

init.py       init: creates or rotates the CA
commands.py   node, gateway, client, token, renew and revoke
issued.py     what the commands that make certificates and tokens share
status.py     status
"""
