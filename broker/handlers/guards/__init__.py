"""The limits that apply to all request types.

- ``needs`` enforces the ACLs that each handler declares, and ``refused_responses`` builds the responses for denials.
- ``throttling`` enforces quotas.
- ``routes`` puts these checks in front of the handlers.
- ``response_sizes`` limits the size of responses.
"""
