"""What both commands share: errors, exit codes, advice, streams and signals. Begin with errors.py."""
