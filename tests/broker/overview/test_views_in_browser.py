"""What a real browser shows is true, or is said to be unknown. It works on a phone, and with the keyboard."""

import re
import urllib.request
from contextlib import ExitStack

import pytest
from support.external.browser import CHROMIUM, browser_page, see
from support.processes.broker_process import free_address
from support.processes.clusters import cluster
from support.waiting import eventually

from walrusmq import TopicPartition
from walrusmq.blocking import Admin, Producer
from walrusmq.broker.overview.pages import MAX_VIEWERS

pytestmark = [pytest.mark.slow, pytest.mark.timeout(240), pytest.mark.skipif(CHROMIUM is None, reason="needs Chromium")]

CUT_NAMES = """() => [...document.querySelectorAll("bdi, h2, h3, main a")]
  .filter(name => name.scrollWidth > name.clientWidth + 1 || name.getBoundingClientRect().right > innerWidth)
  .map(name => name.textContent)"""
#: The total rate and that of the only topic, as they are drawn together.
RATES = """() => ["#totals dd", ".topic .number b"].map(each => document.querySelector(each)?.textContent)"""


@pytest.fixture
def node(tmp_path):
    with cluster(tmp_path, 1) as nodes:
        yield nodes.nodes[1]


@pytest.fixture
def admin(node):
    with Admin(node.bootstrap) as admin:
        yield admin


@pytest.fixture
def page():
    with browser_page(may_be_refused=True) as page:
        yield page


@pytest.mark.soak
def test_a_stopped_groups_lag_covers_the_partitions_without_a_commit(node, admin, page):
    admin.create_topic("tasks", partitions=3)
    with Producer(node.bootstrap) as producer:
        for _ in range(2):
            producer.send("tasks", "x", partition=0)
        admin.reset_group("worker", {TopicPartition("tasks", 0): 2})
        page.goto(f"http://{node.http}/#/groups")
        see(page, "#lag li", "worker 0")

        producer.send("tasks", "x", partition=1)
        page.locator("#lag li", has_text="worker").wait_for(state="hidden")
    admin.reset_group("done", "latest", "tasks")

    def see_lag(text):
        for view, selector in (("", ".readers li"), ("groups", "#groups tr"), ("groups/worker", "#group")):
            page.goto(f"http://{node.http}/#/{view}")
            see(page, selector, re.compile(f"worker.*{text}"))
        assert page.locator("#partitions tbody tr").count() == 3
        page.goto(f"http://{node.http}/#/topics")
        see(page, "#topics td:last-child", text)

    see_lag("unknown")
    admin.reset_group("worker", {TopicPartition("tasks", 0): 1})
    see_lag("1 or more")


def test_without_two_of_three_nodes_the_page_says_what_it_cant_know(tmp_path, page):
    settings = {"offsets.topic.num.partitions": 1, "offsets.topic.replication.factor": 1}
    with cluster(tmp_path, 3, settings=settings) as nodes:
        with Admin(nodes.bootstrap) as admin, Producer(nodes.bootstrap) as producer:
            admin.create_topic("t", partitions=3, replication_factor=1)
            admin.reset_group("billing", "earliest", "t")
            coordinator = admin.describe_group("billing").coordinator
            led = next(each for each in admin.describe_topics("t")[0].partitions if each.leader == coordinator)
            producer.send("t", "tea", partition=led.partition)

        survivor, *_ = (node for node_id, node in nodes.nodes.items() if node_id != coordinator)
        lost = [node for node in nodes.nodes.values() if node is not survivor]
        for node in lost:
            node.kill()

        for view in ("", "groups"):
            page.goto(f"http://{survivor.http}/#/{view}")
            see(page, "#groups .none", "can't be known")
        see(page, "#health .bad", "it needs a majority")
        page.goto(f"http://{survivor.http}/#/topics/missing")
        see(page, "#segments .empty", "can't be known")
        see(page, "#records .notes", "can't be known")

        page.goto(f"http://{survivor.http}/#/topics/t")
        see(page, ".status", "can't be known")
        see(page, ".numbers", "unknown offsets")
        see(page, "#producers", "to the nodes that answer")
        assert "No records" not in page.inner_text("main")

        for node in lost:
            node.launch()
        see(page, ".record", "tea")


@pytest.mark.soak
def test_one_page_too_many_shows_the_nodes_reason_and_gets_the_next_free_place(node, page):
    with ExitStack() as others:
        for _ in range(MAX_VIEWERS):
            others.enter_context(urllib.request.urlopen(f"http://{node.http}/live")).readline()

        page.goto(f"http://{node.http}/")
        see(page, "#health .bad", f"{MAX_VIEWERS} pages are already open.")
    see(page, "#health", "1 node")


@pytest.mark.soak
def test_the_totals_count_only_the_users_records(node, admin, page):
    admin.create_topic("t")
    admin.reset_group("billing", "earliest", "t")
    page.goto(f"http://{node.http}/")
    see(page, "#totals", re.compile(r"records/s0"))
    see(page, "#totals", "stored, one copy0 B")

    with Producer(node.bootstrap, transactional_id="shop") as producer:
        for _ in range(20):
            with producer.transaction():
                producer.send("t", "tea")
            admin.reset_group("billing", "earliest", "t")

    rates = []

    def has_calmed_down():
        rates.append(page.evaluate(RATES))
        return "40 offsets" in page.inner_text(".numbers") and rates[-1] == ["0", "0"] != rates[-2]

    eventually(has_calmed_down)
    assert all(total == own for total, own in rates)


def test_the_page_creates_no_topic_and_lists_the_registrys_as_internal(tmp_path, page):
    registry = free_address()
    settings = {"schema.registry.listen": registry}
    with cluster(tmp_path, 1, settings=settings) as nodes, Admin(nodes.bootstrap) as admin:
        node = nodes.nodes[1]
        with Producer(node.bootstrap) as producer:
            producer.send("t", b"\0\0\0\0\x01\x06tea")
        with page.expect_response("**/schemas?*") as schemas:
            page.goto(f"http://{node.http}/#/topics/t")
        see(page, ".record")
        assert page.request.get(f"http://{node.http}/members?group=none").status == 404

        assert schemas.value.json() == {"subjects": [], "problem": None}
        assert [topic.name for topic in admin.describe_topics()] == ["t"]
        assert "__consumer_offsets" not in node.page("/metrics/kafka")

        urllib.request.urlopen(f"http://{registry}/subjects").close()
        page.goto(f"http://{node.http}/#/topics?filter=_schemas")
        see(page, "#topics td", "_schemas")
        page.fill("#filter", "")
        see(page, "#topics td", re.compile("^t$"))
        assert page.locator("#topics tbody a").all_inner_texts() == ["t"]
        assert "1 partition" in page.inner_text("#health")


def test_a_phone_shows_whole_names(node, admin, page):
    topic, group = "payments.settlements.europe-west.v2", "settlement-reconciliation-service-production"
    with Producer(node.bootstrap, client_id="checkout-service-7d9f8b6c5d-x2x4z") as producer:
        producer.send(topic, "tea")
        producer.flush()
        admin.reset_group(group, "earliest", topic)

        page.set_viewport_size({"width": 360, "height": 740})
        for view, last in (
            ("", "#groups bdi"),
            ("topics", "#topics td"),
            (f"topics/{topic}", "#producers bdi"),
            ("groups", "#lag bdi"),
            (f"groups/{group}", "#partitions td"),
        ):
            page.goto(f"http://{node.http}/#/{view}")
            see(page, last)
            assert page.evaluate(CUT_NAMES) == [], view
            assert page.evaluate("document.documentElement.scrollWidth") <= 360, view


def test_the_focus_stays_near_when_its_row_changes_or_leaves(node, admin, page):
    with Producer(node.bootstrap) as producer:
        for topic in "abc":
            producer.send(topic, "tea")
    admin.reset_group("billing", "earliest", "a")

    page.goto(f"http://{node.http}/#/groups/billing")
    page.focus("#partitions td.figure a")
    admin.reset_group("billing", "latest", "a")
    see(page, "#partitions td.figure a:focus", "1")

    page.goto(f"http://{node.http}/#/topics")
    page.get_by_role("link", name="b", exact=True).focus()
    admin.delete_topic("b")
    see(page, "#topics tbody a:focus", "c")

    page.click("h1")
    admin.delete_topic("c")
    page.get_by_role("link", name="c", exact=True).wait_for(state="detached")
    assert page.locator("main :focus").count() == 0


@pytest.mark.soak
def test_the_focus_stays_on_a_link_to_another_node_through_each_retry(tmp_path, page):
    with cluster(tmp_path, 2) as nodes:
        with Producer(nodes.bootstrap) as producer:
            producer.send("t", "tea")
        page.goto(f"http://{nodes.nodes[2].http}/#/topics/t")
        see(page, ".record", "tea")
        nodes.nodes[2].kill()

        link = page.locator("#health a")
        link.focus()
        assert link.get_attribute("href") == f"http://{nodes.nodes[1].http}/#/topics/t"
        for _ in range(2):
            page.wait_for_event("requestfailed", lambda request: request.resource_type == "eventsource")
        assert page.locator("#health a:focus").count() == 1

        page.get_by_role("link", name="Oldest").first.click()
        with page.expect_event("requestfailed", lambda request: "browse" in request.url):
            page.get_by_role("button", name="Try again").press("Enter")
        see(page, "button:focus", "Try again")
