"""The steps of building a node that need several packages. Only the node uses them.

``client_ports`` opens the listeners and the gateway. ``logins`` sets up logins and the first user.
``listed_users`` follows the lists of a set-up for Kafka, and ``entrances`` says who gets in at each port.
``coordinators`` starts the coordinators of groups and transactions. ``prepared`` creates the users and topics of a
set-up for Kafka. ``schema_registry`` starts that registry and its port.
"""
