"""Prints results as tables, JSON or names. Begin with output.py.

report.py           a command's result, for all formats
output.py           prints it in the format that -o names
formats.py          JSON and YAML
table.py            tables as aligned text
terminal.py         fits a table to the terminal's width
shell_commands.py   breaks long lines, and gives each advised command its own line
screen.py           draws on the whole terminal, and reads its keys
progress.py         shows the progress of long work
text.py             keys, durations, times and sizes as text
rights.py           the rights of a certificate or token
lookalikes.py       finds the characters of a key that must be shown as escapes
"""
