"""Kafka's wire format. This package imports none of our other packages.

- Declaring messages: ``messages`` has the declarations, which are written with ``schema`` and ``primitives``.
- Their bytes: ``layout`` builds a plain construct, which is the reference. ``codec`` is the fast form, which
  ``decoder_compiler`` and ``encoder_compiler`` generate with the help of ``compiler`` and ``source``.
  ``packed`` skips repeated work.
- Around a message: ``frames``, and ``foreign`` for other protocols that arrive by mistake.
- ``records`` has record batches. ``error_codes`` and ``errors`` have Kafka's errors, as numbers and as exceptions.
- ``member_data`` decodes the subscriptions and assignments of classic groups.
- ``acls`` and ``scram`` are what clients and broker share of authorization and authentication.
  ``gaps`` and ``lag`` are their common rules for counting offsets, and ``topic_partition`` names a partition.
  ``topic_pages`` joins the pages of DescribeTopicPartitions.
"""
