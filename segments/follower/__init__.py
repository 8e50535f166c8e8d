"""This node's replicas of open segments that other nodes lead.

``follower_log`` writes one replica, and ``follower_logs`` creates and recovers them. ``offers`` remembers the segments
that this node has agreed to lead or follow next. ``consumer_reads`` shows a replica to consumers.
"""
