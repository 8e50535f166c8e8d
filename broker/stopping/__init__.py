"""How a node stops. Begin with ``sequence``, which has all steps and their time limits. Only `Node` calls it.

The other modules are its longer steps, and are imported when a stop needs them:

- ``draining`` waits until the other nodes can spare this one.
- ``controlled_shutdown`` tells them of the stop, and takes this node out of its segments.
- ``partition_mover`` moves the partitions that this node leads, for both.
- ``last_upload`` brings the object store up to date.
"""
