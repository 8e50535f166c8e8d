"""Lists groups or transactions for a command that only shows them. Such a command stays useful during an outage."""

from typing import Any

from walrusmq.cli.parsing.commands import tell
from walrusmq.client.admin.listings import Kind, Listing, list_available


async def list_to_show(admin: Any, kind: Kind) -> Listing:
    """List what is available, and warn if that may not be all. Raises a ClientError."""
    listing = await list_available(admin, kind)
    if listing.gap:
        tell(f"Warning: {listing.gap}.", err=True)
    return listing
