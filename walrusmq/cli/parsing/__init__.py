"""How all commands read their words: click's classes, paths and times."""
