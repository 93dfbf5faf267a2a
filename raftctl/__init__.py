"""The command line. Begin with main.py; cli/registry.py lists every command with its module.

__main__.py   the entry point
main.py       finds the command, runs it, and turns errors into exit codes
commands/     the commands, with their options and tables
cli/          the parser, the command table, and a command's context
output/       tables, JSON and progress
completion/   shell completion
cluster/      the connection to a cluster, and its health
store/        reads and writes keys
exports/      exports and imports keys
locks/        runs a program under a lock
members/      changes the members
log/          reads and replays a log
snapshots/    downloads, checks and restores snapshots
recovery/     forms a new cluster after a lost majority
events/       the nodes' events, and the incidents that they show
diagnosis/    the checks of `doctor`
bundle/       saves the nodes' answers in a file, and reads them back
offline/      reads data directories and snapshots without a node
local/        the contexts, credentials and cluster files on this machine
launcher/     makes, starts, restarts and changes the clusters of `cluster up`
pki/          the CA and its certificates
deploy/       sets up and changes machines over ssh
"""
