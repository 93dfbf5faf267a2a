"""Plans and makes changes of the members. Begin with change.py for one change, and plan.py for a cluster file."""
