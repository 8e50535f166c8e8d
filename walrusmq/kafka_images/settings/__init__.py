"""Takes a set-up that was written for Kafka: a ``server.properties``, or the variables of Kafka's container images.

- ``given`` reads it, and keeps track of what becomes of each entry.
- ``start_line`` adds what a start script has passed, and ``older_images`` reads a few variables of their time.
- ``ports`` works out the listeners, ``protection`` TLS and users, and ``quorum`` the cluster.
  ``jaas`` reads the lists of users.
- ``image`` has the defaults of our own image, and finds the user's volume.
- ``translation`` calls them in turn.

What has no counterpart here is reported. If it would protect something, the node refuses to start.
"""
