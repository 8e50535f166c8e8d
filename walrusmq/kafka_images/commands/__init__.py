"""Replacements for Kafka's shell scripts. Our image installs them at the paths that Kafka's images use.

``kafka_start`` has the scripts that format the storage and start the broker. ``kafka_tools`` has the tools that
health checks and init containers call, and is the entry point of all the scripts. ``rpk`` stands in for Redpanda's
command, and ``zookeeper`` for ZooKeeper's start script. ``stand_in`` warns of flags without effect.
"""
