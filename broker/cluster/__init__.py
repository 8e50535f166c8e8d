"""A node's part in its cluster. `Cluster` in ``cluster`` is this package's interface, even on a single node.

- Joining, staying and leaving: ``membership``, ``registration``, ``heartbeats``, ``leaving``, ``removal``, and their
  ``errors``. ``runs`` detects data that was lost between two runs. ``lost_majority`` lets a survivor continue alone.
- Empty or copied data folders: ``founding`` prevents a second cluster, ``replacement`` removes the node's former id,
  and ``abstention`` suspends its vote. ``lost_metadata`` replaces a corrupt metadata log.
- ``outvoted`` saves a node's records if the rest of the cluster has gone back to an older state.
- Hanging or failing disks: ``stepping_aside`` takes the node out of service, if ``disk_failures`` allows it.
- The controller's decisions: which nodes are dead (``controller``, ``liveness``, ``crashes``), and which may join
  and vote (``joins``).
- Requests between nodes: ``peer_calls`` sends them, ``peer_handlers`` answers them, and ``relays`` routes them around
  failed links. ``cluster_secret`` authenticates peers, and ``peer_names`` resolves their addresses.
- ``node_status`` collects the nodes' status, and ``applied_everywhere`` waits until they have applied a change.
  ``disk_reports`` tell the balancer what the disks hold.
- ``majority`` tells whether the whole cluster is stopping.
- ``multi_node`` assembles the parts that a one-node cluster doesn't need.
- ``closed_ports`` notices a node that would advertise a port which it has closed.
"""
