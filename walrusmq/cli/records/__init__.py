"""What several commands do with records: read a span of them, and apply schemas."""
