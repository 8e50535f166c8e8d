"""On any input, a dry run predicts the real run, and just what gets a warning needs ``--yes``."""

import json
import os
import random
import sys
import threading
from contextlib import ExitStack, suppress
from typing import NamedTuple

import pytest
from support.processes.produce_inputs import SCHEMAS, Invocation, draw_invocation
from support.seeds import seeds

from walrusmq.cli import main
from walrusmq.cli.consume.record_lines import json_line

pytestmark = pytest.mark.medium

INVOCATIONS = 60


class Outcome(NamedTuple):
    code: int
    output: str
    warnings: list[str]
    errors: str


@pytest.fixture(scope="module")
def registry(broker, tmp_path_factory):
    folder = tmp_path_factory.mktemp("schemas")
    for name, text in SCHEMAS.items():
        (folder / name).write_text(text)
        words = [str(folder / name), "--subject", name, "--schema-registry", broker.schema_registry_url]
        assert main(["schemas", "register", *words]) == 0

    return broker.schema_registry_url


@pytest.fixture
def produce(broker, registry, tmp_path, capsys, monkeypatch):
    def run(topic, invocation, *more):
        words = ["produce", topic, *invocation.words, *more, "-b", broker.bootstrap_servers]
        if "--schema" in words:
            words += ["--schema-registry", registry]

        path = tmp_path / invocation.name
        path.write_bytes(invocation.data or b"")
        with monkeypatch.context() as patch, ExitStack() as stack:
            if invocation.way == "pipe":
                patch.setattr(sys, "stdin", piped(invocation.data, stack))
            elif invocation.way == "redirect":
                patch.setattr(sys, "stdin", stack.enter_context(path.open()))
            elif invocation.data is not None:
                words += [invocation.way, str(path)]
            code = main(words)

        output, errors = capsys.readouterr()
        warnings = [line[len("warning: ") :] for line in errors.splitlines() if line.lower().startswith("warning: ")]
        return Outcome(code, output, warnings, errors)

    capsys.readouterr()
    return run


def piped(data, stack):
    reading, writing = os.pipe()

    def write():
        with suppress(OSError), open(writing, "wb") as pipe:  # a refused command doesn't read it all
            pipe.write(data)

    writer = threading.Thread(target=write)
    writer.start()
    stack.callback(writer.join)
    return stack.enter_context(open(reading))


def content_of(record):
    fields = json.loads(json_line(record))
    return {name: field for name, field in fields.items() if name.startswith(("key", "value", "headers"))}


def may_print_json(invocation: Invocation):
    """Without ``--format``, the option ``--json`` would make the input a dump."""
    has_values = invocation.data is None or invocation.way == "--file"
    return has_values or "--json" in invocation.words or "--format" in invocation.words


@pytest.mark.parametrize("seed", seeds(1, 100))
def test_a_dry_run_predicts_the_real_run(broker, produce, seed):
    chance = random.Random(seed)
    sent = warned = 0
    for number in range(INVOCATIONS):
        invocation = draw_invocation(chance)
        topic = f"load-{seed}-{number}"
        case = (invocation.words, invocation.way, (invocation.data or b"")[:300])

        dry = produce(topic, invocation, "--dry-run", "--yes")
        assert not broker.records(topic), case
        real = produce(topic, invocation, "--yes")
        assert dry.code == real.code, (case, dry.errors, real.errors)
        if real.code:
            continue

        stored = broker.records(topic)
        assert dry.warnings == real.warnings, case
        sent += 1
        warned += bool(real.warnings)

        if "--json" not in invocation.words:
            assert dry.output.splitlines()[-1] == real.output.strip().replace("sent", "would send"), case
        if may_print_json(invocation):
            check_json(json.loads(produce(topic, invocation, "--dry-run", "--json").output), stored, real, case)

        for more in (["--dry-run"], []):
            strict = produce(f"{topic}-strict", invocation, *more)
            assert (strict.code, strict.warnings) == (bool(real.warnings), real.warnings), (case, strict.errors)

        assert not real.warnings or f"{topic}-strict" not in broker.summary(), case
        strictly_stored = broker.records(f"{topic}-strict")
        assert [*map(content_of, strictly_stored)] == ([] if real.warnings else [*map(content_of, stored)]), case

    assert sent > INVOCATIONS / 3
    assert warned


def check_json(result, stored, real, case):
    assert (result["records"], result["warnings"]) == (len(stored), real.warnings), case
    if "--schema" not in case[0]:  # a dry run shows such values as JSON
        assert result["first_records"] == [*map(content_of, stored[:5])], case
