"""TLS for a node's ports and for the connections that it opens.

- A ``connection`` sits between a socket's transport and its protocol. ``handshakes`` accepts and opens them.
- ``credentials`` builds the contexts. ``credential_files`` reads the files, and says what is wrong with them.
  ``key_loading`` hands the key to OpenSSL.
- ``certificate`` reads names and dates, and ``keystores`` reads PKCS #12.
"""

import asyncio


def channel_binding(transport: asyncio.BaseTransport) -> bytes:
    """A hash of the accepting end's certificate, or nothing without TLS.

    Both ends get the same hash, unless a man in the middle terminates TLS. So an authentication proof that includes the
    hash can't be relayed.
    """
    return transport.get_extra_info("channel_binding") or b""
