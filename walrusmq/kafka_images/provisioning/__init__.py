"""Creates the users and topics that a deployment for Kafka expects to exist when the broker has started.

- ``listed_users`` keeps the cluster's users in step with the lists in JAAS settings and in Bitnami's variables.
- ``formatted_users`` is the file in which ``kafka-storage format --add-scram`` leaves users for the first start.
- ``prepared`` creates the users in that file.
- ``listed_topics`` creates the topics in ``KAFKA_CREATE_TOPICS``.
"""
