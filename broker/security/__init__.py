"""Authorization and quotas. The ACLs (*rules*) and quotas themselves are stored in the cluster's metadata.

- ``authorizer`` decides what a principal may do, and ``denials`` counts and logs what it refuses.
- ``acl_changes`` checks, adds and removes rules.
- ``dead_letter_acls`` keeps dead letters from bypassing the rules.
- ``gateway_tokens`` tells a node which client a gateway's connection belongs to.
- ``lost_protections`` refuses a start without a protection that the node has had.
- ``meters`` finds a client's quota, and how long it must pause.
- On the HTTP ports, ``host_guard`` keeps other web sites out, ``page_guard`` requires a client certificate, and
  ``page_logins`` requires a password or a token.

``handlers/guards/needs.py`` and ``handlers/guards/throttling.py`` apply ACLs and quotas to requests.
"""
