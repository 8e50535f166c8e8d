"""The page in a real browser."""

import json
import re
import subprocess
import time
from itertools import pairwise
from pathlib import Path

import pytest
from support.external.browser import CHROMIUM, browser_page
from support.external.planned_registry import planned_registry
from support.processes.broker_process import installed_command
from support.processes.clusters import cluster
from support.waiting import eventually

from walrusmq.blocking import Admin, Consumer, Producer, ShareConsumer

pytestmark = [pytest.mark.slow, pytest.mark.timeout(240), pytest.mark.skipif(CHROMIUM is None, reason="needs Chromium")]

HOSTILE = "<img src=x onerror=alert(1)>"
TOPICS = ("constructor", "__proto__", "toString", "-x", "1")
GROUPS = (
    "constructor",
    "__proto__",
    "right\u202eleft",
    "\u2069\u2029\u202eout",
    "-x",
    "it's\n\x1b[2J\\",
    "long" * 60,
)
#: Whether the last two characters of each element that has a name in it run from left to right.
ENDS_FORWARDS = """elements => elements.map(element => {
  element.normalize()
  const text = element.lastChild, range = new Range()
  const left = at => (range.setStart(text, at), range.setEnd(text, at + 1), range.getBoundingClientRect().left)
  return left(text.length - 3) < left(text.length - 2)
})"""


def test_the_page_shows_segments_replicas_records_lag_and_nodes_that_are_down(tmp_path: Path) -> None:
    """All in one, since a browser takes seconds to start."""
    with (
        cluster(tmp_path, 3, settings={"lease.ms": 10_000, "replica.lag.time.max.ms": 10_000}) as nodes,
        browser_page() as page,
    ):

        def see(selector: str, text: str = "") -> None:
            page.locator(selector, has_text=text).first.wait_for()

        bootstrap = nodes.bootstrap
        with Admin(bootstrap) as admin, Producer(bootstrap) as producer:
            admin.create_topic("orders")
            producer.send("orders", HOSTILE, timestamp_ms=int(time.time() - 7200) * 1000)
        page.goto(f"http://{nodes.nodes[1].http}/")
        see("#health", "3 nodes, 1 partition.")
        leader = page.inner_text(".segment.open")

        subprocess.run([*installed_command(), "rollover", "orders", "--bootstrap", bootstrap], check=True)
        see(".segment + .segment.open")
        page.focus(".strip")
        page.keyboard.press("ArrowLeft")
        page.keyboard.press("ArrowLeft")
        see("#facts", "orders/0, segment 1: sealed, on nodes 1, 2 and 3. 1 offset,")
        assert page.inner_text(".segment:not(.open)") == leader
        assert page.locator(".copies .live").count() == 6

        page.press(".topic h3 a", "Enter")
        see(".record", HOSTILE)
        see(".command", "walrusmq consume orders")
        see("#settings tr", "retention.ms")
        assert page.locator("img").count() == 0
        page.press("#bar [href='#/groups']", "Enter")

        with Admin(bootstrap) as admin:
            admin.reset_group(HOSTILE, "earliest", "orders")
        see("#health .remark", f"Group {HOSTILE} is 2 hours behind in orders. None of its consumers is running.")
        see("#health code", f"walrusmq groups delete '{HOSTILE}' -b {nodes.nodes[1].bootstrap}")
        see("#lag-chart li", HOSTILE)
        assert page.locator("img").count() == 0
        page.click("#bar [href='#/']")

        background = "getComputedStyle(document.body).backgroundColor"
        light = page.evaluate(background)
        page.emulate_media(color_scheme="dark")
        assert page.evaluate(background) != light
        page.set_viewport_size({"width": 360, "height": 740})
        eventually(lambda: page.evaluate("document.documentElement.scrollWidth") <= 360)

        nodes.nodes[3].stop()
        see("#health .bad:first-child", "Node 3 is dead")
        see("#health .warn", "Copies are missing for ")
        see(".topic", "segments with too few copies")
        see(".segment:not(.open) .copies .away.n3")
        see(".segment.open .copies .missing")
        see("#health .advice", "Other nodes have copies of all its records")

        nodes.nodes[2].kill()
        see("#health .bad", "can't be written")
        see("#health .bad", "it needs a majority of its 3 voters")


@pytest.mark.soak
def test_no_name_breaks_the_page_and_a_failure_to_draw_is_shown(tmp_path):
    with cluster(tmp_path, 1) as nodes, Admin(nodes.bootstrap) as admin, browser_page() as page:
        with Producer(nodes.bootstrap) as producer:
            for topic in TOPICS:
                producer.send(topic, "old", timestamp_ms=int(time.time() - 7200) * 1000)
        for group in GROUPS:
            admin.reset_group(group, "earliest" if "\u202e" in group else "latest", "1")
        with Consumer(nodes.bootstrap, "__proto__", group="toString", client_id="\u202eclient") as consumer:
            next(iter(consumer))
            page.goto(f"http://{nodes.nodes[1].http}/")
            page.locator("#groups a", has=page.locator("bdi", has_text="toString")).click()
            page.locator("#members td", has_text="__proto__ 0").wait_for()
            assert page.eval_on_selector_all("#members td.names", ENDS_FORWARDS) == [True]
            assert page.locator("#partitions td", has_text="\u202eclient").count() == 1
        page.go_back()
        page.locator(".topic h3").first.wait_for()
        page.locator("#health .remark:has-text('behind in')").nth(1).wait_for()
        # the group that has just left gets a warning too, sooner or later
        assert page.eval_on_selector_all("#health span:has-text('behind in')", ENDS_FORWARDS) in (
            [True] * 2,
            [True] * 3,
        )
        assert sorted(page.locator(".topic h3").all_text_contents()) == sorted(TOPICS)
        assert sorted(page.locator("#groups bdi").all_text_contents()) == sorted((*GROUPS, "toString"))
        assert page.evaluate("document.documentElement.scrollWidth") <= 1280

        for group in GROUPS:
            page.eval_on_selector_all(
                "#groups bdi", "(all, name) => all.find(each => each.title === name).click()", group
            )
            line = page.locator("#commands code").first.text_content()
            page.go_back()
            page.locator("#groups").wait_for()
            assert line.isprintable()
            words = subprocess.run(["bash", "-c", f"printf '%s\\0' {line}"], capture_output=True, check=True).stdout
            assert ("--" if group == "-x" else "describe", group) in pairwise(words.decode().split("\0"))

        with ShareConsumer(nodes.bootstrap, "-x", group="queue", auto_offset_reset="earliest", client_id="ada") as jobs:
            job = next(iter(jobs))
            page.locator(".readers", has_text="queue 1 backlog, 1 in flight").get_by_role("link").click()
            page.locator("#members tr", has_text="ada").wait_for()
            jobs.accept(job)
            jobs.commit()
            page.locator("#group", has_text="backlog 0 · 0 of them in flight").wait_for()
        page.go_back()
        page.locator(".topic h3", has_text="constructor").wait_for()

        admin.delete_topic("constructor")
        page.locator(".topic h3", has_text="constructor").wait_for(state="detached")

        page.evaluate(
            "addEventListener('error', event => event.preventDefault()); document.getElementById('totals').remove()"
        )
        page.locator("#health .bad", has_text="This page couldn't be drawn").wait_for()
        assert page.locator("#health .good").count() == 0


def test_a_nightly_job_is_no_warning_and_a_phone_folds_the_findings(tmp_path):
    with cluster(tmp_path, 1) as nodes, Admin(nodes.bootstrap) as admin, browser_page() as page:
        with Producer(nodes.bootstrap) as producer:
            for name, hours in (("nightly", 20), ("forgotten", 50)):
                producer.send(name, "tea", timestamp_ms=int(time.time() - hours * 3600) * 1000)
                admin.reset_group(name, "earliest", name)
        page.set_viewport_size({"width": 360, "height": 740})
        page.goto(f"http://{nodes.nodes[1].http}/")

        lines = [
            page.locator("#health .remark", has_text="nightly"),
            page.locator("#health .warn", has_text="forgotten"),
        ]
        eventually(lambda: all(line.count() for line in lines))
        assert not any(line.is_visible() for line in lines)

        page.click("#fold")
        assert all(line.is_visible() for line in lines)
        warnings = page.locator("#health p + .warn")  # this machine may cause some too
        eventually(lambda: f"with {warnings.count()} warning" in page.inner_text("#health .warn:first-child"))


def test_a_topics_view_folds_the_findings(tmp_path):
    with cluster(tmp_path, 1) as nodes, Admin(nodes.bootstrap) as admin, browser_page() as page:
        with Producer(nodes.bootstrap) as producer:
            producer.send("orders", "tea", timestamp_ms=int(time.time() - 50 * 3600) * 1000)
        admin.reset_group("forgotten", "earliest", "orders")
        page.goto(f"http://{nodes.nodes[1].http}/")

        line = page.locator("#health .warn", has_text="forgotten")
        line.wait_for()
        page.evaluate("location.hash = '#/topics/orders'")
        line.wait_for(state="hidden")
        page.click("#fold")
        line.wait_for()


@pytest.mark.soak
def test_a_young_topic_on_one_node_shows_its_records_and_where_its_groups_are(tmp_path):
    with cluster(tmp_path, 1) as nodes, Admin(nodes.bootstrap) as admin, browser_page() as page:
        with Producer(nodes.bootstrap) as producer:
            producer.send("orders", "tea")
        admin.reset_group("done", "latest", "orders")
        admin.reset_group("new", "earliest", "orders")
        page.goto(f"http://{nodes.nodes[1].http}/")

        def end_of(selector):
            strip, part = page.locator(".strip").bounding_box(), page.locator(selector).bounding_box()
            return round((part["x"] + part["width"] - strip["x"]) / strip["width"], 2)

        eventually(
            lambda: [end_of(each) for each in (".segment i", "u[title=done]", "u[title=new]")] == [0.04, 0.04, 0]
        )
        assert not re.search("object store|copies", page.inner_text("#facts"))
        assert "1 partition." in page.inner_text("#health")
        row = zip(*(page.locator(f"#nodes {cell}").all_inner_texts() for cell in ("th", "td")), strict=True)
        assert {("leads", "1"), ("segments", "1")} <= set(row)


@pytest.mark.soak
def test_the_page_shows_stored_segments_and_why_the_store_fails(tmp_path: Path) -> None:
    settings = {"remote.storage.url": f"file://{tmp_path}/bucket", "max.segment.entries": 1, "monitor.check.ms": 50}
    with cluster(tmp_path, 1, settings={**settings, "log.local.retention.bytes": 1}) as nodes, browser_page() as page:
        with Producer(nodes.bootstrap) as producer:
            for _ in range(2):
                producer.send("orders", "old")
                producer.flush()
            page.goto(f"http://{nodes.nodes[1].http}/")
            page.locator("#totals", has_text="in the object store").wait_for()
            producer.send("orders", "new")
        page.locator("#facts", has_text="Grey is the object store.").wait_for()
        page.locator(".segment.store").first.hover()
        page.locator("#facts", has_text="segment 1: sealed, in the object store.").wait_for()
        assert not page.locator(".segment[data-shortage=lost]").count()
        (tmp_path / "bucket").rename(tmp_path / "unmounted")
        page.locator("#health", has_text="the object store can't be used").wait_for()


def test_records_are_paged_searched_opened_and_followed_and_each_view_has_a_url(tmp_path: Path) -> None:
    exact = '{"id":12345678901234567890,"price":1.10,"none":[],"text":"a, \\"b\\": {c}"}'
    odd = [exact, b"\x00\xffWalrus", None, "right\u202eleft", "long " * 1000 + "end"]
    with cluster(tmp_path, 1) as nodes, Producer(nodes.bootstrap) as producer, browser_page() as page:

        def see_offsets(first: int, last: int) -> None:
            for place, offset in (("first", first), ("last", last)):
                page.locator(f".record:{place}-child button", has_text=re.compile(f"^{offset}$")).wait_for()

        def opened(offset: int, text: str) -> str:
            opener = page.get_by_label(f"Offset {offset} of partition 0")
            opener.press("Enter")
            shown = page.locator(".details pre", has_text=text).inner_text()
            opener.press("Enter")
            return shown

        for number, value in enumerate([*odd, *(f"order {number}" for number in range(5, 120))]):
            producer.send("orders", value, key=f"key-{number}", headers={"source": HOSTILE})
        producer.send("a-small-one", "x")
        producer.flush()
        page.goto(f"http://{nodes.nodes[1].http}/#/topics")
        page.get_by_role("link", name="stored").click()
        page.locator("tbody tr:first-child", has_text="orders").wait_for()
        page.fill("#filter", "ORD")
        page.locator("tbody tr", has_text="a-small-one").wait_for(state="detached")
        page.get_by_role("link", name="orders").click()
        see_offsets(119, 70)
        page.get_by_role("link", name="Older").first.press("Enter")
        see_offsets(69, 20)
        page.reload()
        see_offsets(69, 20)
        page.get_by_role("link", name="Newer").first.click()
        see_offsets(119, 70)
        page.go_back()
        see_offsets(69, 20)

        page.select_option("[name=start]", "offset")
        page.fill("[name=offset]", "0")
        page.keyboard.press("Enter")
        see_offsets(0, 49)
        lines = ['"id": 12345678901234567890,', '"price": 1.10,', '"none": [],', '"text": "a, \\"b\\": {c}"']
        assert opened(0, "id") == "\n".join(["{", *(f"  {line}" for line in lines), "}"])
        assert opened(1, "00 ff 57").endswith("..Walrus")
        assert opened(4, "long end") == odd[4]
        assert page.locator("td.value").all_inner_texts()[2:4] == ["null (tombstone)", "rightU+202Eleft"]
        assert page.locator("td.headers").first.text_content() == f"source={HOSTILE}"

        page.fill("[name=find]", "Order 11")
        page.keyboard.press("Enter")
        see_offsets(11, 119)
        page.locator(".status", has_text="11 matches in 120 offsets. The search has reached the newest").wait_for()
        assert page.locator("mark").all_inner_texts() == ["order 11"] * 11
        page.get_by_role("link", name="Follow live").click()
        see_offsets(119, 11)
        producer.send("orders", "no match")
        producer.send("orders", "order 11 again")
        see_offsets(121, 11)
        page.set_viewport_size({"width": 360, "height": 740})
        eventually(lambda: page.evaluate("document.documentElement.scrollWidth") <= 360)


@pytest.mark.soak
def test_records_are_decoded_and_a_schemas_changes_are_marked(tmp_path):
    item, count = {"name": "item", "type": "string"}, {"name": "count", "type": "int", "default": 1}
    note = {"name": "note", "type": ["null", "string"], "default": None, "doc": HOSTILE}
    with planned_registry() as registry:
        registry.by_path["/subjects/orders-value/versions"] = 200, [1, 2]
        for number, fields in ((1, [count, item]), (2, [item, note])):
            text = json.dumps({"type": "record", "name": "Order", "fields": fields})
            answer = 200, {"subject": "orders-value", "version": number, "id": number, "schema": text}
            registry.by_path |= {f"/schemas/ids/{number}": answer, f"/subjects/orders-value/versions/{number}": answer}
        with cluster(tmp_path, 1, settings={"schema.registry.url": registry.url}) as nodes, browser_page() as page:
            with Producer(nodes.bootstrap) as producer:
                producer.send("orders", b"\0\0\0\0\x02\x06tea\x02" + bytes([2 * len(HOSTILE)]) + HOSTILE.encode())
            page.goto(f"http://{nodes.nodes[1].http}/#/topics/orders?find=note")
            page.locator(".record", has_text=f'{{"item": "tea", "note": "{HOSTILE}"}}').click()
            page.locator(".details", has_text="Avro, schema 2").wait_for()
            page.locator("#schemas", has_text="Lines since version 1: 1 added, 1 removed.").wait_for()
            assert HOSTILE in page.inner_text("#schemas ins")
            assert '"count"' in page.inner_text("#schemas del")
            assert page.locator("img").count() == 0
            page.select_option("#schemas select", "1")
            page.locator("#schemas", has_text="It is the first version.").wait_for()


@pytest.mark.soak
def test_the_page_shows_producers_rebalances_and_the_lag_in_seconds(tmp_path):
    with (
        cluster(tmp_path, 1) as nodes,
        browser_page() as page,
        Producer(nodes.bootstrap, client_id=HOSTILE) as producer,
    ):
        producer.send("orders", "old", timestamp_ms=int(time.time() - 7300) * 1000)
        with Admin(nodes.bootstrap) as admin:
            admin.reset_group("billing", "earliest", "orders")
        with Consumer(nodes.bootstrap, "orders", group="billing", client_id=HOSTILE):
            pass
        for view, selector, text in (
            ("topics/orders", "#producers tbody tr", HOSTILE),
            ("groups", "#groups tbody tr", "2 h"),
            ("groups/billing", "#group", "lag 1 · 2 h behind"),
            ("groups/billing", "#rebalances tbody tr", "left"),
        ):
            page.goto(f"http://{nodes.nodes[1].http}/#/{view}")
            page.locator(selector, has_text=text).first.wait_for()
            assert page.locator("img").count() == 0
