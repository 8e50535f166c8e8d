"""The ready file is written atomically, and removed when its own node stops."""

import json
from dataclasses import asdict
from pathlib import Path

import pytest

from walrusmq.cli.serve.ready_file import JsonFile, Readiness

READINESS = asdict(Readiness(7, 1, "127.0.0.1:9092", None, "127.0.0.1:9094"))


def test_it_holds_pid_node_and_addresses_as_json(tmp_path: Path) -> None:
    JsonFile(str(tmp_path / "ready.json")).write(READINESS)
    assert json.loads((tmp_path / "ready.json").read_text()) == {
        "pid": 7,
        "node_id": 1,
        "listen": "127.0.0.1:9092",
        "internal_listen": None,
        "http_listen": "127.0.0.1:9094",
        "gateway_listen": None,
    }
    assert [path.name for path in tmp_path.iterdir()] == ["ready.json"]


def test_a_stale_file_is_removed_before_the_start(tmp_path: Path) -> None:
    (tmp_path / "ready.json").write_text("old")
    JsonFile(str(tmp_path / "ready.json")).prepare()
    assert not (tmp_path / "ready.json").exists()
    JsonFile(str(tmp_path / "ready.json")).prepare()


def test_it_is_removed_on_stop_unless_another_node_has_replaced_it(tmp_path: Path) -> None:
    first, second = JsonFile(str(tmp_path / "ready.json")), JsonFile(str(tmp_path / "ready.json"))
    first.write(READINESS)
    second.write({**READINESS, "pid": 8})
    first.remove()
    assert (tmp_path / "ready.json").exists()
    second.remove()
    assert not (tmp_path / "ready.json").exists()
    second.remove()


def test_a_missing_folder_fails_both_prepare_and_write(tmp_path: Path) -> None:
    with pytest.raises(OSError, match=f"there is no folder {tmp_path / 'none'}"):
        JsonFile(str(tmp_path / "none" / "ready.json")).prepare()
    with pytest.raises(OSError, match="No such file"):
        JsonFile(str(tmp_path / "none" / "ready.json")).write(READINESS)
