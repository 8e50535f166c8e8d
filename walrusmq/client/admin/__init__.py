"""The admin client. Begin with ``admin``; ``descriptions`` has the values that it returns."""
