"""``walrusmq certificates``: make a CA, and certificates for nodes and clients."""

import json
import ssl
from pathlib import Path

import click

from walrusmq.certificates import DEFAULT_DAYS, MAX_DAYS, CertificateError, Certificates, make_certificates
from walrusmq.cli.parsing.commands import Failed, command, json_option, tell
from walrusmq.cli.parsing.paths import ExpandedPath
from walrusmq.runtime.network.address import Address
from walrusmq.runtime.text.shell_commands import UnsafeWord, command_line
from walrusmq.runtime.tls.certificate import host_names


@command("certificates")
@click.argument("folder", type=ExpandedPath(), default="certificates")
@click.option(
    "--host",
    "hosts",
    multiple=True,
    metavar="NAME",
    help="A name or IP address at which clients reach a node. Repeat it for each. Default: this machine's loopback.",
)
@click.option("--client", "clients", multiple=True, metavar="NAME", help="Also make a certificate for this client.")
@click.option(
    "--days",
    type=click.IntRange(1, MAX_DAYS),
    default=DEFAULT_DAYS,
    metavar="N",
    help=f"How long new certificates are valid. Default: {DEFAULT_DAYS}.",
)
@click.option("--renew", is_flag=True, help="Replace the certificates of the nodes and of the named clients.")
@json_option
def certificates(
    folder: str, hosts: tuple[str, ...], clients: tuple[str, ...], days: int, renew: bool, as_json: bool
) -> None:
    """Make a CA, and certificates for nodes and clients.

    All nodes share one certificate. Run this again with the same FOLDER (default: ./certificates) to add hosts or
    clients: the CA stays, and running nodes pick the new certificate up. This command needs the certificates extra.
    """
    try:
        made = make_certificates(folder, _each(hosts), _each(clients), days=days, renew=renew)
    except (CertificateError, ImportError) as error:
        raise Failed(str(error)) from None
    except OSError as error:
        raise Failed(f"can't use {error.filename or folder}: {error.strerror}") from None
    for line in [json.dumps(_as_json(made))] if as_json else _in_words(made):
        tell(line)


def _each(lists: tuple[str, ...]) -> list[str]:
    return [name.strip() for names in lists for name in names.split(",")]


def _as_json(made: Certificates) -> dict[str, object]:
    return {
        "ca": str(made.ca),
        "certificate": str(made.node.certificate),
        "key": str(made.node.key),
        "clients": {
            name: {"certificate": str(pair.certificate), "key": str(pair.key)} for name, pair in made.clients.items()
        },
        "written": [str(path) for path in made.written],
    }


def _covered_host(made: Certificates) -> str:
    """A host that clients will find in the node's certificate."""
    pem, end, _ = made.node.certificate.read_text().partition(ssl.PEM_FOOTER)
    hosts = host_names(ssl.PEM_cert_to_DER_cert(pem[pem.index(ssl.PEM_HEADER) :] + end))
    return "localhost" if "localhost" in hosts or not hosts else hosts[0].replace("*", "node")


def _serve_line(made: Certificates) -> str:
    flags = [word for name, path in made.settings().items() for word in (f"--{name.replace('.', '-')}", Path(path))]
    try:
        return command_line("serve", options=["--listeners", f"SSL://{Address(_covered_host(made), 9092)}", *flags])
    except UnsafeWord:
        return "walrusmq serve, and the paths that --json prints (they can't be written safely for a shell)"


def _in_words(made: Certificates) -> list[str]:
    names = ", ".join(path.name for path in made.written)
    done = f"wrote {names} in {made.ca.parent}" if names else f"{made.ca.parent} has all of them: --renew replaces them"
    lines = [done, "", "Start a node with:", f"  {_serve_line(made)}"]
    lines += ["Give clients:", f"  security.protocol=SSL ssl.ca.location={made.ca}"]
    for name, pair in made.clients.items():
        lines.append(f"  as User:CN={name}: ssl.certificate.location={pair.certificate} ssl.key.location={pair.key}")
    return [*lines, "Only this command needs ca.key. Keep it away from nodes and clients."]
