"""raftctl's command line, on the parser in raftnode/command_line/. Begin with registry.py, the table of commands.

registry.py      lists the commands, and loads each when it is used
command.py       a command, and the options that all have in common
options.py       the options that several groups of commands share
time_range.py    reads --since, --until and --at
words.py         options before the command, and a program after it
guesses.py       suggests a command line after a typo, or after another tool's command
other_names.py   the table of those commands and options; translation.py applies it
tasks.py         the suggestions that need several commands
command_lists.py the --help of the program and of its groups
context.py       the settings, deadline and output of one run of a command
named_file.py    lets a cluster file name a command's cluster
target_advice.py advises if the nodes have another cluster id or other TLS than expected
reconnect.py     keeps a stream alive while no node answers
"""
