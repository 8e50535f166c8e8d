"""The messages that explain a failed start."""

import errno
import os
import socket
import subprocess

import pytest
from support.processes.broker_process import free_address

from walrusmq.broker.data_folder import FolderInUse
from walrusmq.broker.settings import Settings
from walrusmq.cli.serve.start_errors import LISTENERS, explain

TAKEN = OSError(errno.EADDRINUSE, "Address already in use")


def settings(listen: str, http_listen: str = "127.0.0.1:0", internal_listen: str = "127.0.0.1:0") -> Settings:
    return Settings.load({"listen": listen, "http.listen": http_listen, "internal.listen": internal_listen})


def test_a_data_folder_error_is_shown_unchanged() -> None:
    assert (
        explain(FolderInUse("the folder is in use by process 7"), settings("0")) == "the folder is in use by process 7"
    )


@pytest.mark.parametrize("name", LISTENERS)
def test_a_port_in_use_is_reported_with_its_setting_and_flag(name: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as holder:
        address = f"127.0.0.1:{holder.getsockname()[1]}"
        told = explain(TAKEN, Settings.load(dict.fromkeys(LISTENERS, "127.0.0.1:0") | {name: address}))
    assert told.startswith(f"can't listen on {address} (setting {name}): the port is in use")
    assert f"--{name.replace('.', '-')}" in told


def test_two_listeners_on_one_port_are_reported() -> None:
    address = free_address()
    told = explain(TAKEN, settings(address, internal_listen=address))
    assert told == f"can't listen on {address}: the settings listen and internal.listen name the same port"


@pytest.mark.linux("only /proc tells who listens")
@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
def test_the_process_that_holds_a_port_is_named(host: str) -> None:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        holder = socket.create_server((host, 0), family=family)
    except OSError:
        pytest.skip("no IPv6 here")
    with holder:
        shown = f"[{host}]" if ":" in host else host
        told = explain(TAKEN, settings(f"{shown}:{holder.getsockname()[1]}"))
    assert f"by process {os.getpid()} (" in told


@pytest.mark.linux("only /proc tells who listens")
def test_the_holders_command_is_shortened_to_one_printable_line() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        command = ["sh", "-c", "echo; read line", "\x1b[2J\n" + "x" * 1000]
        holder = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, pass_fds=[listener.fileno()])
    with holder:
        assert holder.stdout.readline() == b"\n"
        told = explain(TAKEN, settings(address))
    assert f"by process {holder.pid} (sh -c" in told
    assert told.isprintable()
    assert len(told) < 350


def test_a_non_local_address_is_reported() -> None:
    error = OSError(errno.EADDRNOTAVAIL, "Cannot assign requested address")
    assert "192.0.2.1 isn't an address of this machine" in explain(error, settings("192.0.2.1:9092"))


def test_an_unknown_host_is_reported() -> None:
    error = socket.gaierror(socket.EAI_NONAME, "Name or service not known")
    assert "no such host: nowhere.invalid" in explain(error, settings("nowhere.invalid:9092"))


def test_other_errors_keep_their_own_message() -> None:
    assert (
        explain(OSError(errno.EIO, "Input/output error"), settings("0")) == "can't start: [Errno 5] Input/output error"
    )
    assert explain(ValueError("metadata is damaged"), settings("0")) == "can't start: metadata is damaged"
    assert explain(ValueError(), settings("0")) == "can't start: ValueError"
