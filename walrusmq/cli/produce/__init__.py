"""``walrusmq produce``: reads records from arguments and files, and sends them."""
