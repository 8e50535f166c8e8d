"""Asks the Kubernetes API for a machine's zone. Before version 1.35, Kubernetes doesn't pass the zone to pods."""

from __future__ import annotations

import json
import os
import ssl
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from urllib.parse import quote

from walrusmq.cli.commands import tell

ACCOUNT_FOLDER = Path("/var/run/secrets/kubernetes.io/serviceaccount")
ZONE_LABEL = "topology.kubernetes.io/zone"
TIMEOUT_S = 5.0


def zone_of(machine: str) -> str | None:
    """The zone, if the machine has one. A failure is only a warning, because a node without a rack still works."""
    try:
        context = ssl.create_default_context(cafile=ACCOUNT_FOLDER / "ca.crt")
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the CAs of older clusters lack key identifiers
        headers = {"Authorization": f"Bearer {(ACCOUNT_FOLDER / 'token').read_text('ascii').strip()}"}
        host, port = os.environ["KUBERNETES_SERVICE_HOST"], int(os.environ["KUBERNETES_SERVICE_PORT"])
        with closing(HTTPSConnection(host, port, timeout=TIMEOUT_S, context=context)) as connection:
            connection.request("GET", f"/api/v1/nodes/{quote(machine)}", headers=headers)
            response = connection.getresponse()
            if response.status != HTTPStatus.OK:
                raise HTTPException(f"Kubernetes answers {response.status} {response.reason}")
            zone: str | None = json.load(response)["metadata"].get("labels", {}).get(ZONE_LABEL)
            return zone
    except (OSError, HTTPException, KeyError, ValueError) as error:
        tell(f"warning: broker.rack stays unset, because the zone of {machine} can't be read: {error}", err=True)
        return None
