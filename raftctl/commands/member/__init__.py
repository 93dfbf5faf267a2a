"""raftctl member: changes the members, and transfers the leadership. Begin with commands.py."""
