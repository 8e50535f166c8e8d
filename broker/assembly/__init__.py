"""The steps of starting and stopping a node that involve several packages. Only `Node` uses them.

- ``components`` builds the node's basic parts, its segment store and the services for handlers.
- ``startup`` opens the data folder and the metadata log, and registers the node.
- ``client_ports`` opens the listeners and the gateway.
- ``logins`` sets up authentication, and creates the first user.
- ``port_security`` describes the authentication that each port requires, and warns about unprotected ports.
- ``coordinators`` starts the coordinators of groups and transactions.
- ``schema_registry`` starts the schema registry and its HTTP port.
- ``stopping`` moves the node's work to other nodes before a shutdown, and ``draining`` waits until they can spare it.
- ``last_upload`` brings the object store up to date before a shutdown.
- ``cluster_settings`` makes the node follow the values that its cluster has recorded.
"""
