"""Kafka's wire format: frames, primitive types, message declarations, record batches, error codes."""
