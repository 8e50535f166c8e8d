"""One node of the broker. ``node`` and ``assembly`` build it from the packages, which share the ``node_parts``.

A request arrives in ``server`` and is answered by a file in ``handlers``. Handlers use ``groups``, ``partitions``,
``cluster``, ``metadata`` and ``settings``. ``gateway``, ``overview`` and ``monitoring`` serve the other ports.
``coordination`` is the shell around the coordinators of ``groups`` and ``transactions``.
``shares`` hands out a partition's records to the members of share groups.
``replication`` moves segments' bytes between nodes, and ``data_folder`` locks the node's folder.
``object_store`` keeps sealed segments in a bucket, and ``restore`` founds a cluster from one.
``security`` decides what a client may do, and how fast. ``formatted_users`` keeps those of Kafka's ``--add-scram``.
Each package's ``__init__.py`` says what its files do.
``setting_names`` keeps an import of the first release working.
"""

import sys

from walrusmq import _NO_WINDOWS

if sys.platform == "win32":
    raise ImportError(_NO_WINDOWS)
