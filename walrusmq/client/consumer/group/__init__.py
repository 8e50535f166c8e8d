"""A consumer's membership of its group. ``membership`` does the I/O for both protocols."""
