"""Keeps other web sites from reading the HTTP port through a browser.

A browser runs code from other sites, and can reach this node from inside a firewall. A site may point its own name at
this node (DNS rebinding), but it can't change the name that the browser asks for. So browsers must use a known name.
The names of a proxy are known from ``http.public.names``, and may have a path below which the pages lie.
"""

import ipaddress
from collections.abc import Mapping, Sequence

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.server.http import HttpRequest, HttpResponse
from walrusmq.broker.settings import Settings
from walrusmq.broker.settings.value_types import PublicName

FOR_PROGRAMS = ("/metrics", "/metrics/kafka", "/healthz", "/readyz")
"""Scrapers and probes may ask for these paths under any name, such as that of a Kubernetes service."""


def public_names(settings: Settings) -> list[PublicName]:
    """The names under which others pass requests on to this node, those with the longest paths first."""
    names = list(settings.http_public_names or ())
    if settings.gateway_advertised_listener is not None:
        names.append(PublicName(settings.gateway_advertised_listener.host.lower().removesuffix(".")))
    return sorted(names, key=lambda name: -len(name.path))


def admit(image: ClusterImage, public: Sequence[PublicName], request: HttpRequest) -> HttpResponse | None:
    """Return a refusal or a redirect, or else None. A public name's path is taken off the request's path."""
    paths = [name.path for name in public if name.host == request.host.removesuffix(".")]
    if not paths:
        return refuse_foreign_name(image, request)

    for path in filter(None, paths):
        if request.path == path:  # the page's relative URLs need the slash
            return HttpResponse(307, b"", headers={"Location": f"{path}/"})
        if request.path.startswith(f"{path}/"):
            request.path = request.path.removeprefix(path)
            break
    return None


def refuse_foreign_name(image: ClusterImage, request: HttpRequest) -> HttpResponse | None:
    """Return a 403 response if another web site may have made the request, or else None."""
    if (request.path in FOR_PROGRAMS and not is_from_browser(request.headers)) or is_own_name(request.host, image):
        return None
    why = (
        f"{request.host or 'An empty host'} isn't known as a name of this cluster. Open the page by the node's IP"
        " address, or add this name to the node's setting http.public.names.\n"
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
