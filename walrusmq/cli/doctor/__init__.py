"""``walrusmq doctor`` gathers the evidence here. The rules that judge it are in ``walrusmq/findings/``."""
