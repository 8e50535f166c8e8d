"""Explains in one line why a node didn't start, and what to do."""

import errno
import socket

from walrusmq.broker.data_folder import DataFolderError
from walrusmq.broker.settings import SETTINGS, SettingError, Settings
from walrusmq.runtime.network.address import Address
from walrusmq.runtime.network.sockets import bound_socket, by_holder

LISTENERS = ("listen", "http.listen", "internal.listen", "gateway.listen")


def explain(error: Exception, settings: Settings) -> str:
    """Explain the error of a failed start. The node has released all its ports and files."""
    if isinstance(error, (DataFolderError, SettingError)):
        return str(error)
    if isinstance(error, OSError):
        return _explain_address(settings) or f"can't start: {error}"
    return f"can't start: {error}" if str(error) else f"can't start: {type(error).__name__}"


def _explain_address(settings: Settings) -> str | None:
    """Explain the first address that can't be listened on. None if the error had another reason."""
    named: dict[int, str] = {}
    addresses: list[tuple[str, Address | None]] = [
        (listener.setting, listener.address) for listener in settings.client_listeners
    ]
    if settings.schema_registry:
        addresses.append(("schema.registry.listen", settings.schema_registry_listen))
    addresses += [(name, settings.value(name)) for name in LISTENERS[1:]]

    for name, address in addresses:
        if address is None:
            continue
        if named.get(address.port) == name:
            return f"can't listen on {address}: the setting {name} has that port twice"
        if address.port in named:
            return f"can't listen on {address}: the settings {named[address.port]} and {name} name the same port"
        if address.port:
            named[address.port] = name

        try:
            bound_socket(*address).close()
        except OSError as error:
            advice = f"choose another with {SETTINGS[name].flag} (port 0 takes a free one)"
            return f"can't listen on {address} (setting {name}): {_reason(error, address)}; {advice}"

    return None


def _reason(error: OSError, address: Address) -> str:
    if isinstance(error, socket.gaierror):
        return f"no such host: {address.host}"
    match error.errno:
        case errno.EADDRINUSE:
            return f"the port is in use{by_holder(address.port)}"
        case errno.EACCES:
            return "permission denied (ports below 1024 need privileges)"
        case errno.EADDRNOTAVAIL:
            return f"{address.host} isn't an address of this machine"
    return error.strerror or str(error)
