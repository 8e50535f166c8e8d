"""A single node's broker. ``node.py`` assembles the subpackages, and each ``__init__.py`` describes its files."""
