"""Collects the files ``test_*.story``, and plays each story in them as a test."""

import ast
import asyncio
import codecs
import difflib
import inspect
import os
import re
import shlex
from contextlib import ExitStack, redirect_stdout
from io import StringIO
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest
from support.stories.mishaps import parts, put
from support.stories.screen import OUTPUT
from support.stories.stage import Stage

import walrusmq
from walrusmq.client import TopicPartition

STORY = re.compile(r"(?m)^(?=## )")
STEP = re.compile(r"(?m)^(?=[$%#]|>>> )")
PRINTED = re.compile(r"(?m)^[|!~=].*\n")


def pytest_collect_file(file_path: Path, parent: pytest.Collector) -> StoryFile | None:
    return StoryFile.from_parent(parent, path=file_path) if file_path.match("test_*.story") else None


class StoryFile(pytest.Module):
    """Looks like a module with a function for each story, so that fixtures and marks apply as usual."""

    def _getobj(self) -> ModuleType:
        module = ModuleType(self.path.stem)
        module.pytestmark = [pytest.mark.linux("a story polls pipes, sets the time zone, and sends signals")]

        preamble, *stories = STORY.split(self.path.read_text("utf-8"))
        if preamble.partition("\n")[0].endswith("(medium)"):
            module.pytestmark.append(pytest.mark.medium)

        for number, story in enumerate(stories, 1):
            title = story.partition("\n")[0]
            name = "_".join(["test", *re.findall(r"\w+", title.replace("'", "").lower())])
            assert not hasattr(module, name), f"two stories have the title {title}"
            setattr(module, name, _test_of(self.path, number))
        return module


def _test_of(path: Path, number: int) -> Any:
    def test(tmp_path: Path) -> None:
        stories = STORY.split(path.read_text("utf-8"))
        with ExitStack() as stack:
            stage = Stage(tmp_path, stack)
            names = _words_of(stage)
            assert play(stories[0], stage, names) == stories[0], "the steps before the first story must print nothing"
            played = play(stories[number], stage, names)

        if os.environ.get("RECORD_STORIES"):
            path.write_text("".join([*stories[:number], played, *stories[number + 1 :]]), "utf-8")
        elif played != stories[number]:
            lines = difflib.unified_diff(stories[number].split("\n"), played.split("\n"), path.name, "now", lineterm="")
            pytest.fail("\n".join(lines), pytrace=False)

    return test


def _words_of(stage: Stage) -> dict[str, Any]:
    names = {name: getattr(walrusmq, name) for name in ("Admin", "Consumer", "Producer", "ShareConsumer")}
    for owner in (stage, stage.mishaps):
        names |= {name: getattr(owner, name) for name in dir(owner) if not name.startswith("_")}
    return names | {"sleep": asyncio.sleep, "parts": parts, "put": put, "TopicPartition": TopicPartition}


def play(story: str, stage: Stage, names: dict[str, Any]) -> str:
    """Return the story with what its steps print this time."""
    played = []
    for step in filter(None, STEP.split(PRINTED.sub("", story))):
        text = step.rstrip("\n")
        stage.begin_step()
        ending = []
        if text.startswith(">>> "):
            _run_python(re.sub(r"(?m)^(>>>|\.\.\.) ", "", text), stage, names)
        elif text.startswith(("$", "%")):
            try:
                ending = _run_command(text, stage)
            except Exception as error:
                raise AssertionError("\n".join([*played[-2:], text, *stage.screen.lines()])) from error

        lines = [text, *map(stage.masked, stage.screen.lines()), *ending]
        played.append("\n".join(lines) + step[len(text) :])
    return "".join(played)


def _run_command(step: str, stage: Stage) -> list[str]:
    line, *inputs = step.split("\n")
    typed = b"".join(codecs.escape_decode(f"{text[2:]}\n".encode())[0] for text in inputs)
    code = stage.command(shlex.split(line[1:]), typed, is_terminal=line.startswith("%"))

    facts = [f"exit {code}"] if code else []
    facts += [f"after {stage.time.step_s} s"] if stage.time.step_s else []
    return [f"= {' '.join(facts)}"] if facts else []


def _run_python(source: str, stage: Stage, names: dict[str, Any]) -> None:
    """Run each statement. An expression's value is awaited if need be, and then shown: a list with a line for each."""
    for statement in ast.parse(source).body:
        is_expression = isinstance(statement, ast.Expr)
        tree = ast.Expression(statement.value) if is_expression else ast.Module([statement], [])
        code = compile(tree, source, "eval" if is_expression else "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)

        with redirect_stdout(StringIO()) as printed:
            try:
                value = eval(code, names)
                while inspect.iscoroutine(value):
                    value = stage.run(value)
            except Exception as error:
                value = f"raises {type(error).__name__}: {error}"

            for item in [] if value is None else value if isinstance(value, list) and value else [value]:
                print(item)
        stage.screen.add(OUTPUT, printed.getvalue().encode(errors="backslashreplace"))
