from support.nodes.played_sockets import port  # noqa: F401 (a fixture)
