"""The manual's examples in Java, Go and JavaScript wait for topics on a strict broker."""

import shutil
import subprocess
from pathlib import Path

import pytest
from interop.compat.programs import BUILD_TIMEOUT_S, CLIENTS, ENVIRONMENT, NotHere
from support.processes.pages import snippets

from walrusmq.testing import Broker
from walrusmq.testing.strict.delays import REMEDIES, Delay
from walrusmq.testing.strict.notes import NOTES

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

PAGE = "docs/guides/green-tests.md"


def runner_in(folder, language, built):
    """The command that runs a source file, with the libraries that were built for the other tests."""
    if language == "java":
        return ["java", "-cp", f"{built}.d/libs/*"]
    if language == "javascript":
        (folder / "node_modules").symlink_to(built.parent / "node" / "node_modules")
        return ["node"]

    for name in "go.mod", "go.sum":
        shutil.copy(Path(__file__).parent / "go" / name, folder)
    return ["go", "run", "-trimpath", "-gcflags=all=-N -l -dwarf=false"]


@pytest.mark.parametrize(("language", "client"), [("java", "Java"), ("go", "franz-go"), ("javascript", "kafkajs")])
def test_an_example_waits_for_its_topic_and_the_report_would_link_to_it(workshop, tmp_path, language, client):
    try:
        (built,) = workshop.command(CLIENTS[client])
    except NotHere as reason:
        pytest.skip(str(reason))

    (example,) = snippets(PAGE, language)
    name = example.split()[1]
    (tmp_path / name).write_text(example)

    NOTES.take()
    with Broker(strict=True) as broker:
        command = [*runner_in(tmp_path, language, Path(built)), name, broker.bootstrap_servers]
        environment = ENVIRONMENT | {"CGO_ENABLED": "0"}
        done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, timeout=BUILD_TIMEOUT_S)
        assert done.returncode == 0, done.stderr.decode(errors="replace")
        broker._wait_for_notes()

    links = {REMEDIES[Delay(note.kind)].link(note.library) for note in NOTES.take()}
    assert links <= {f"{PAGE}#wait-for-topics-in-{language}"}  # on a busy machine, it may have met no delay
