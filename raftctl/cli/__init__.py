"""Parses a command line, and shows help. Begin with registry.py, the table of commands, and command.py.

registry.py      lists the commands, and loads each when it is used
command.py       derives a command's arguments and options from its function
options.py       the options that several groups of commands share
time_range.py    reads --since, --until and --at
parser.py        reads a valid command line quickly, without typer
typer_app.py     uses typer to explain an invalid command line
guesses.py       suggests a command line after a typo, or after another tool's command
other_names.py   the table of those commands and options; translation.py applies it
tasks.py         the suggestions that need several commands
help_screen.py   the text of --help
context.py       the settings, deadline and output of one run of a command
named_file.py    lets a cluster file name a command's cluster
target_advice.py advises if the nodes have another cluster id or other TLS than expected
reconnect.py     keeps a stream alive while no node answers
"""
