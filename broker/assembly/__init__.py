"""The steps of a node's start that involve several packages. Only `Node` and its stop use them.

- ``components`` builds the node's basic parts, its segment store and the services for handlers.
- ``startup`` opens the data folder and the metadata log, and registers the node.
- ``client_ports`` opens the listeners and the gateway.
- ``logins`` sets up authentication, and creates the first user.
- ``listed_users`` and ``listed_topics`` create what a set-up for Kafka lists, and ``formatted_users`` the users of
  ``kafka-storage format --add-scram``.
- ``port_security`` describes the authentication that each port requires, and warns about unprotected ports.
- ``coordinators`` starts the coordinators of groups and transactions.
- ``add_ons`` attaches the overview page and the schema registry.
- ``cluster_settings`` makes the node follow the values that its cluster has recorded.
"""
