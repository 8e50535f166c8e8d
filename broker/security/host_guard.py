"""Keeps other web sites from reading the HTTP port through a browser.

A browser runs code from other sites, and can reach this node from inside a firewall. A site may point its own name at
this node (DNS rebinding), but it can't change the name that the browser asks for. So browsers must use a known name.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.server.http import HttpRequest, HttpResponse

FOR_PROGRAMS = ("/metrics", "/metrics/kafka", "/healthz", "/readyz")
"""Scrapers and probes may ask for these paths under any name, such as that of a Kubernetes service."""


def refuse_foreign_name(image: ClusterImage, request: HttpRequest) -> HttpResponse | None:
    """Return a 403 response if another web site may have made the request, or else None."""
    if (request.path in FOR_PROGRAMS and not is_from_browser(request.headers)) or is_own_name(request.host, image):
        return None
    why = (
        f"{request.host or 'An empty host'} isn't known as a name of this cluster. Open the page by the node's IP"
        " address, or by the name in its setting advertised.listener.\n"
    )
    return HttpResponse(403, why.encode())


def is_from_browser(headers: Mapping[str, str]) -> bool:
    """Whether a request has any sign of a browser. Several are checked, since scripts can change some headers."""
    if any(name in headers for name in ("sec-fetch-site", "origin", "referer")):
        return True
    # Node.js sends Accept-Language too, but with Sec-Fetch-Mode, which a browser never sends without Sec-Fetch-Site.
    has_language = "accept-language" in headers and "sec-fetch-mode" not in headers
    return has_language or "mozilla" in headers.get("user-agent", "").lower()


def is_own_name(host: str, image: ClusterImage) -> bool:
    """Whether a host is an IP address, localhost, or a name under which clients know one of the nodes."""
    name = host.removesuffix(".")
    if name == "localhost" or name.endswith(".localhost"):
        return True
    try:
        ipaddress.ip_address(name)
    except ValueError:
        known = (known_host for node in image.nodes.values() for known_host, _ in node.listeners.values())
        return any(name == known_host.lower().removesuffix(".") for known_host in known)
    return True
