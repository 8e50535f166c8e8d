"""The limits that apply to all request types.

Each handler declares the rights that it ``needs``, and gets its ``refused_responses``. ``throttling`` applies quotas.
``routes`` puts both in front of the handlers. ``response_sizes`` limits responses.
"""
