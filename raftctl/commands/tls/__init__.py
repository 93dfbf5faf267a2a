"""raftctl tls: certificates, tokens and revocations. Begin with commands.py."""
