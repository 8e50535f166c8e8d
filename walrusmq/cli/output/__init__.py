"""How all commands print: the terminal, tables, and errors in a user's words."""
