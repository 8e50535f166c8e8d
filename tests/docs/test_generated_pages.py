"""The docs match the code."""

import re
import runpy
from pathlib import Path
from typing import Any

import pytest
from support.processes.pages import CODE_OR_HEADING, PAGES, anchor_of
from support.wire_vectors.vectors import read_vectors

from walrusmq import __version__
from walrusmq.broker.handlers import HANDLER_MODULES
from walrusmq.broker.handlers.api_versions import FEATURES

ROOT = Path(__file__).parents[2]


def anchors(page: Path) -> list[str]:
    return [anchor_of(title) for _, title in CODE_OR_HEADING.findall(page.read_text()) if title]


@pytest.fixture(scope="module")
def generate() -> dict[str, Any]:
    return runpy.run_path(str(ROOT / "docs" / "generate.py"))


def test_every_generated_part_is_up_to_date(generate: dict[str, Any]) -> None:
    assert list(generate["stale"]()) == []


def test_every_generator_is_used_in_a_page(generate: dict[str, Any]) -> None:
    placed = {name for page in PAGES for _, name, _ in generate["BLOCK"].findall(page.read_text())}
    assert placed == set(generate["GENERATORS"])


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_every_file_and_heading_that_a_page_links_to_exists(page: Path) -> None:
    text = re.sub(r"^```.*?^```", "", page.read_text(), flags=re.MULTILINE | re.DOTALL)
    links = re.findall(r"\]\(([^)#:]*)(?:#([^)]*))?\)", text)
    pictures = [(name, "") for name in re.findall(r'\bsrc(?:set)?="([^":]+)"', text)]

    for name, anchor in links + pictures:
        target = page.parent / name if name else page
        assert target.exists(), name
        assert not anchor or anchor in anchors(target), f"{name}#{anchor}"


def test_every_page_and_heading_that_a_message_or_a_deployment_file_names_exists() -> None:
    packages = (
        "benchmarks",
        "broker",
        "consensus",
        "examples",
        "metrics",
        "protocol",
        "scripts",
        "segments",
        "walrusmq",
    )
    sources = [source for package in packages for source in ROOT.glob(f"{package}/**/*.*")]
    sources += [*ROOT.glob("deploy/**/*.*"), *ROOT.glob(".ci/*"), ROOT / "Dockerfile", ROOT / "run", *PAGES]
    texts = [source.read_text(errors="replace") for source in sources if source.is_file() and source.suffix != ".pyc"]

    links = {link for text in texts for link in re.findall(r"(docs/[\w/-]+\.md)(?:#([\w-]*))?", text)}
    assert any(anchor for _, anchor in links)
    assert [name for name, _ in links if not (ROOT / name).exists()] == []
    assert [(name, anchor) for name, anchor in links if anchor and anchor not in anchors(ROOT / name)] == []

    # A link that is put together from parts would escape these checks.
    in_parts = r"""\.md#["{]|(?:PAGE|page)\w*\}#|docs/\{"""
    assert [part for text in texts for part in re.findall(in_parts, text)] == []


def test_no_page_of_the_manual_has_the_same_heading_twice() -> None:
    """A link would lead to the first of the two."""
    pages = {page: anchors(page) for page in (ROOT / "docs").rglob("*.md")}
    assert [page for page, names in pages.items() if len(names) != len(set(names))] == []


def test_the_start_page_lists_every_page() -> None:
    docs = ROOT / "docs"
    listed = re.findall(r"^- \[.+?\]\((.+?)\)", (docs / "index.md").read_text(), re.MULTILINE)
    pages = [page.relative_to(docs).as_posix() for page in (*docs.rglob("*.md"), *docs.rglob("*.rst"))]
    assert sorted([*listed, "index.md"]) == sorted(pages)


def test_the_compatibility_page_gives_a_reason_for_each_api_of_kafka_that_isnt_served() -> None:
    page = (ROOT / "docs/reference/compatibility.md").read_text()
    table = page.partition("| keys | APIs | why they aren't served |")[2].partition("\n\n")[0]
    listed = [int(key) for keys in re.findall(r"^\| ([0-9, ]+) \|", table, re.MULTILINE) for key in keys.split(",")]
    kafkas = {vector["apiKey"] for _, vector in read_vectors(ROOT / "tests" / "data" / "wire" / "frames.jsonl.gz")}
    assert sorted([*listed, *HANDLER_MODULES]) == sorted(kafkas)
    assert [name for name, level in FEATURES.items() if f"`{name}` {level}" not in page] == []


def test_the_releases_the_changelog_and_the_package_agree_on_the_versions() -> None:
    page = (ROOT / "docs/reference/releases.md").read_text()
    versions = re.findall(r"^\| (\d+\.\d+\.\d+) \|", page, re.MULTILINE)
    assert versions[-1] == __version__
    assert re.findall(r"^## (\S+)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE) == versions[::-1]
