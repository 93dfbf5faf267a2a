"""Declares and reads the command lines of both programs. Begin with command.py.

command.py      derives a command's arguments and options from its function
parser.py       reads a valid command line quickly, without typer
typer_app.py    uses typer to explain an invalid command line
help_screen.py  the text of --help
"""
