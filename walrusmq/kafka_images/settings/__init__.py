"""Translates a *set-up* for Kafka (a ``server.properties``, or the variables of Kafka's images) into our settings.

- ``given`` reads the set-up, and tracks whether each entry was used.
- ``sources`` reads each of its sources by itself, and ``guards`` checks that none loses its protection.
- ``start_line`` adds the arguments of ``kafka-server-start``. ``older_images`` reads a few legacy variables.
- ``ports`` translates the listeners, ``protection`` translates TLS and users, and ``quorum`` translates the controller
  quorum. ``jaas`` parses the lists of users.
- ``redpanda_start`` reads a set-up for Redpanda.
- ``zookeeper`` finds the other brokers of a set-up with ZooKeeper.
- ``awaited_lines`` has the log lines that tools wait for.
- ``image`` has the defaults of our own container image, and ``volumes`` finds the user's volume.
- ``translation`` runs these steps in order.

An entry that we don't support is logged. If ignoring it would weaken security, the node refuses to start.
"""
