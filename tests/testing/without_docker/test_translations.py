"""How a container's ports, files and commands become local ones, and what `WalrusMQContainer` tells its node."""

import itertools
import subprocess
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from docker.errors import ImageNotFound
from testcontainers.core.container import DockerContainer

from walrusmq.testing.container import WalrusMQContainer
from walrusmq.testing.without_docker import NeedsDocker
from walrusmq.testing.without_docker.exec_tools import run_tool
from walrusmq.testing.without_docker.files import Files
from walrusmq.testing.without_docker.ports import Ports, with_listeners


@pytest.fixture
def ports(monkeypatch):
    """9092 is published as 1, and free ports begin at 100."""
    free = itertools.count(100)
    reserved = Mock(reserve=lambda: SimpleNamespace(port=next(free)))
    monkeypatch.setattr("walrusmq.testing.without_docker.ports.ReservedPorts", lambda: reserved)
    return Ports({"9092/tcp": "1", "9093": None})


def test_each_listener_gets_a_local_port_and_advertises_it(ports):
    variables = {
        "KAFKA_CFG_LISTENERS": "A://0.0.0.0:9092,B-2://:9093",
        "KAFKA_ADVERTISED_LISTENERS": "A://kafka:9092",
        "WALRUS_HTTP_LISTEN": ":8080",
        "WALRUS_LISTEN": "off",
        "OTHER": "kafka:9092",
    }
    assert ports.move_listeners(variables) == {
        "KAFKA_CFG_LISTENERS": "A://127.0.0.1:1,B-2://127.0.0.1:100",
        "KAFKA_CFG_ADVERTISED_LISTENERS": "A://localhost:1,B-2://localhost:100",
        "WALRUS_HTTP_LISTEN": "127.0.0.1:101",
        "WALRUS_LISTEN": "off",
        "OTHER": "kafka:9092",
    }
    assert (ports.served, ports.local(9093), Ports(None).local(9093)) == ({9092, 9093, 8080}, 100, 9093)


@pytest.mark.parametrize(
    ("variables", "image", "added"),
    [
        ({"KAFKA_ADVERTISED_LISTENERS": "A://a:1"}, "confluentinc/cp-kafka", "A://a:1"),
        ({"KAFKA_ADVERTISED_LISTENERS": "A://a:1"}, "apache/kafka", "PLAINTEXT://:9092"),
        ({}, "confluentinc/cp-kafka", "PLAINTEXT://:9092"),
        ({"WALRUS_LISTEN": ":1"}, "walrusmq", None),
        ({"KAFKA_CFG_LISTENERS": "A://:1"}, "bitnami/kafka", None),
    ],
)
def test_an_image_without_listeners_has_its_own_default(variables, image, added):
    assert with_listeners(variables, image) == variables | ({"KAFKA_LISTENERS": added} if added else {})


@pytest.mark.parametrize(
    ("line", "words", "text"),
    [
        (
            "/bin/kafka-topics.sh --bootstrap-server kafka:9092 t:0",
            "/bin/kafka-topics.sh --bootstrap-server localhost:1 t:0",
            "",
        ),
        (
            ["kafka-acls", "--broker-list=:9092,a:1,", "x:7"],
            "kafka-acls --broker-list=localhost:1,localhost:1, x:7",
            "",
        ),
        (["bash", "-c", "kafka-topics -bkafka:9092"], "kafka-topics -blocalhost:1", ""),
        (["sh", "-c", "echo 'a|b'  c | kafka-configs -b :9092"], "kafka-configs -b localhost:1", "a|b c\n"),
        ("", None, "it has only"),
        ("ls -b :9092", None, "it has only"),
        (["sh", "-c", "kafka-topics -b :9092; ls"], None, "it has only"),
        (["sh", "-x", "kafka-topics -b :9092"], None, "it has only"),
        (["python", "-c", "kafka-topics -b :9092"], None, "it has only"),
        (["sh", "-c", "kafka-topics -b :9092", "more"], None, "it has only"),
        (["sh", "-c", "echo -n a | kafka-topics -b :9092"], None, "shells differ"),
        (["sh", "-c", r"echo 'a\nb' | kafka-topics -b :9092"], None, "shells differ"),
        ("kafka-topics --list", None, "add --bootstrap-server"),
        ("kafka-topics -b kafka -b :9092", None, "add --bootstrap-server"),
        ("kafka-topics -b kafka:7", None, "no listener of this container has that port"),
    ],
)
def test_a_tool_runs_only_against_the_containers_own_broker(ports, monkeypatch, line, words, text):
    run = Mock(return_value=SimpleNamespace(returncode=3, stdout=b"printed"))
    monkeypatch.setattr(subprocess, "run", run)
    ports.move_listeners({"KAFKA_LISTENERS": "A://:9092"})

    if words is None:
        with pytest.raises(NeedsDocker, match=text):
            run_tool(line, ports)
        return

    assert run_tool(line, ports) == (3, b"printed")
    assert " ".join(run.call_args.args[0][3:]) == words
    streams = {"input": text.encode(), "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    assert run.call_args.kwargs == streams | {"timeout": 90}


@pytest.mark.posix("the local paths have slashes")
def test_variables_name_the_local_files_and_each_file_must_be_named():
    files = Files({"/etc/kafka/": "/local", "/etc/kafka/secrets": "/secret"})
    moved = files.move_paths(
        {
            "KAFKA_LOG_DIRS": "/data",
            "KAFKA_OPTS": "-Da=/etc/kafka/jaas -Db=/etc/kafka2/x http://h/etc/kafka",
            "KAFKA_SSL_KEYSTORE_FILENAME": "store",
            "KAFKA_SSL_KEYSTORE_KEY": "a\\nb",
            "KAFKA_SSL_KEY_PASSWORD": "word",
        }
    )

    key = Path(moved.pop("WALRUS_SSL_KEY_LOCATION"))
    assert key.read_text() == "a\nb\n"
    assert moved == {
        "KAFKA_OPTS": "-Da=/local/jaas -Db=/etc/kafka2/x http://h/etc/kafka",
        "KAFKA_SSL_KEYSTORE_FILENAME": "/secret/store",
        "WALRUS_SSL_KEY_PASSWORD": "word",
    }

    files.add("/second", b"")
    with pytest.raises(NeedsDocker, match=r"use /KAFKA_SSL_KEYSTORE_KEY\.pem"):
        files.move_paths({})
    files.remove()
    assert not key.exists()
    assert Files({}).move_paths({"KAFKA_SSL_KEY_PASSWORD": "word"}) == {"KAFKA_SSL_KEY_PASSWORD": "word"}


@pytest.mark.parametrize("is_pulled", [False, True])
@pytest.mark.parametrize(
    ("variables", "labels", "added"),
    [
        ({}, {}, {"WALRUS_ADVERTISED_LISTENER": "engine:7"}),
        (
            {"KAFKA_ADVERTISED_LISTENERS": "A://a:7 , B://b:77"},
            {"walrusmq.copies": ""},
            {"WALRUS_ALLOW_FEWER_REPLICAS": "true"},
        ),
        ({"WALRUS_ADVERTISED_LISTENERS": "B://b:77"}, {}, {"WALRUS_ADVERTISED_LISTENER": "engine:7"}),
        ({"WALRUS_ADVERTISED_LISTENER": "own:1", "WALRUS_ALLOW_FEWER_REPLICAS": "false"}, {"walrusmq.copies": ""}, {}),
    ],
)
def test_our_container_advertises_its_port_unless_the_test_does(monkeypatch, variables, labels, added, is_pulled):
    docker = Mock(host=lambda: "engine")
    images = docker.client.images
    (images.pull if is_pulled else images.get).return_value.labels = labels
    images.get.side_effect = ImageNotFound("") if is_pulled else None
    monkeypatch.setattr("testcontainers.core.container.DockerClient", lambda **_: docker)
    monkeypatch.setattr("walrusmq.testing.container._free_port", lambda: 7)
    monkeypatch.setattr(DockerContainer, "start", lambda container: container)

    container = WalrusMQContainer().with_kraft().with_cluster_id("id").with_envs(**variables)
    assert container.ports == {"9092": 7}
    container.with_exposed_ports(9092)

    assert container.start().env == {"WALRUS_CLUSTER_ID": "id"} | variables | added
    assert (container.ports, container._wait_strategy._startup_timeout) == ({"9092": 7}, 30)
