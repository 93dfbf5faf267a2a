"""What both programs share: errors, exit codes, advice, streams and signals. Begin with errors.py."""
