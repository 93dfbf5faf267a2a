"""The files that are sent to a machine with each step. Begin with steps.sh."""
