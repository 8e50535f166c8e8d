"""Lets a deployment that was written for Kafka's container images or Redpanda's run WalrusMQ.

Kafka's images are Apache's, Bitnami's and Confluent's. The package has a part for each stage of a container's start:

1. ``service_command`` runs the service's ``command:`` with the variables in ``bitnami``, for the command line.
2. ``commands`` replaces Kafka's shell scripts, such as ``kafka-server-start.sh`` and ``kafka-topics.sh``.
3. ``settings`` translates ``KAFKA_*`` variables and ``server.properties`` into our settings, for `Settings.load`.

It all runs before the node. The result is a `Settings`, which also lists the users and topics that the node creates.
"""
