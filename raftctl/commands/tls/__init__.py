"""raftctl tls: certificates, tokens and revocations. Begin with commands.py.

init.py             init: creates or rotates the CA
commands.py         node, gateway, client and renew
token.py            token
issued.py           what the commands that make certificates and tokens share
rights.py           the options that give a client its rights
narrowing.py        client --replace: revokes the credentials that have more rights
revoke.py           revoke
revoking.py         the steps of a revocation
revoke_target.py    finds and checks its cluster
revoke_subject.py   decides what its argument means
status.py           status
"""
