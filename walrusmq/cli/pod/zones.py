"""Asks the Kubernetes API for a machine's zone. Before version 1.35, Kubernetes doesn't pass the zone to pods."""

import json
import os
import ssl
import time
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from urllib.parse import quote

from walrusmq.cli.parsing.commands import tell
from walrusmq.runtime.timing.backoff import doubling_pauses_s

ACCOUNT_FOLDER = Path("/var/run/secrets/kubernetes.io/serviceaccount")
ZONE_LABEL = "topology.kubernetes.io/zone"
TIMEOUT_S = 5.0
RETRY_PAUSES_S = doubling_pauses_s(0.5, 15.0, 8)
"""About a minute in all. A new pod's network, or the permissions of its account, may not be ready at once."""


def zone_of(machine: str) -> str | None:
    """The zone, if the machine has one. A lasting failure is only a warning: a node without a rack still works."""
    pauses_s = iter(RETRY_PAUSES_S)
    while True:
        try:
            return _ask_kubernetes(machine)
        except (OSError, HTTPException, KeyError, ValueError) as error:
            problem = f"the zone of {machine} can't be read: {error}"
            has_account = not isinstance(error, FileNotFoundError)

        pause_s = next(pauses_s, None)
        if pause_s is None or not has_account:
            tell(f"warning: broker.rack stays unset, because {problem}", err=True)
            return None
        tell(f"{problem}. Retrying in {pause_s:g} s", err=True)
        time.sleep(pause_s)


def _ask_kubernetes(machine: str) -> str | None:
    context = ssl.create_default_context(cafile=ACCOUNT_FOLDER / "ca.crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the CAs of older clusters lack key identifiers
    headers = {"Authorization": f"Bearer {(ACCOUNT_FOLDER / 'token').read_text('ascii').strip()}"}
    host = os.environ["KUBERNETES_SERVICE_HOST"]
    port = int(os.environ["KUBERNETES_SERVICE_PORT"])

    with closing(HTTPSConnection(host, port, timeout=TIMEOUT_S, context=context)) as connection:
        connection.request("GET", f"/api/v1/nodes/{quote(machine)}", headers=headers)
        response = connection.getresponse()
        if response.status != HTTPStatus.OK:
            raise HTTPException(f"Kubernetes answers {response.status} {response.reason}")
        zone: str | None = json.load(response)["metadata"].get("labels", {}).get(ZONE_LABEL)
        return zone
