"""This node's copies of open segments that other nodes lead.

``follower_logs`` has a ``follower_log`` for each. ``offers`` has the segments that it will lead or follow next.
"""
