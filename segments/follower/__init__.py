"""This node's copies of open segments that other nodes lead.

``follower_log`` writes one copy, and ``follower_logs`` creates and recovers them. ``offers`` remembers the segments
that this node has agreed to lead or follow next.
"""
