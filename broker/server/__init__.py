"""The client and HTTP ports. Turns socket bytes into frames and requests, and responses back into bytes.

``Listener`` accepts connections, ``Dispatcher`` finds a request's handler. Neither knows any request type.
"""
