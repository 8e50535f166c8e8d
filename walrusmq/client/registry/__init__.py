"""The client of a schema ``registry``, and the ``serializers`` that use it."""
