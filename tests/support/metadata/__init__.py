"""Cluster images without a node, and the handlers that read them.

`image_commands` and `image_log` build an image by commands, and `made_up_images` directly. `image_check` has its
invariants. `handler_fakes` and `subscriptions` stand in for the node around a handler.
"""
