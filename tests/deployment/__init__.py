"""A day of an operator, on Debian machines with systemd that the tests make themselves."""
