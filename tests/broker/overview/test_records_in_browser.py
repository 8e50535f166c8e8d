"""A topic's records in a real browser, while they arrive, go, or can't be decoded."""

import json
import os
import re
import signal
import time

import pytest
from support.external.browser import CHROMIUM, browser_page, see
from support.external.planned_registry import planned_registry
from support.processes.broker_process import free_address
from support.processes.clusters import cluster
from support.waiting import eventually
from support.wire.raw_client import RawClient

from walrusmq.blocking import Admin, Producer
from walrusmq.protocol.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from walrusmq.schemas.framing import frame

pytestmark = [pytest.mark.slow, pytest.mark.timeout(240), pytest.mark.skipif(CHROMIUM is None, reason="needs Chromium")]

IS_ON_SCREEN = "element => (({ top, bottom }) => top >= 0 && bottom <= innerHeight)(element.getBoundingClientRect())"


@pytest.fixture
def node(tmp_path):
    with cluster(tmp_path / "cluster", 1) as nodes:
        yield nodes.nodes[1]


@pytest.fixture
def node_with_prices(tmp_path):
    """Its registry has a JSON Schema with the id 1."""
    schema = {"type": "object", "properties": {"price": {"type": "number"}}}
    with planned_registry() as registry:
        registry.by_path["/schemas/ids/1"] = 200, {"schemaType": "JSON", "schema": json.dumps(schema)}
        with cluster(tmp_path / "cluster", 1, settings={"schema.registry.url": registry.url}) as nodes:
            yield nodes.nodes[1]


@pytest.fixture
def admin(node):
    with Admin(node.bootstrap) as admin:
        yield admin


@pytest.fixture
def page():
    with browser_page(may_be_refused=True) as page:
        yield page


def send(node, values, partition=0, ahead_s=0):
    with Producer(node.bootstrap) as producer:
        for value in values:
            producer.send("t", value, partition=partition, timestamp_ms=int((time.time() + ahead_s) * 1000))


def numbered(word, count):
    return [f"{word} {number}" for number in range(count)]


def shown(page):
    return page.locator("td.value").all_inner_texts()


def opener(page, offset, partition=0):
    return page.get_by_label(f"Offset {offset} of partition {partition}")


def search(page, text):
    page.fill("[name=find]", text)
    page.press("[name=find]", "Enter")


def test_following_shows_new_records_whatever_their_timestamps(node, admin, page):
    admin.create_topic("t", partitions=2)
    send(node, numbered("fast clock", 60), ahead_s=300)
    page.goto(f"http://{node.http}/#/topics/t?follow=1")
    see(page, ".record", "fast clock 59")

    send(node, ["right clock"], partition=1)
    see(page, ".record:first-child", "right clock")
    send(node, ["loaded"], partition=1, ahead_s=-3600)
    see(page, ".record:first-child", "loaded")

    assert shown(page)[:3] == ["loaded", "right clock", "fast clock 59"]
    assert "passed over" not in page.inner_text(".status")


def test_following_says_how_many_records_it_has_passed_over_in_a_pause(node, page):
    send(node, ["first"])
    page.goto(f"http://{node.http}/#/topics/t?follow=1")
    opener(page, 0).click()
    send(node, numbered("open", 180))
    opener(page, 0).click()
    see(page, ".record", "open 179")
    see(page, ".status", "130 records were passed over")

    page.get_by_role("link", name="Stop following").click()
    send(node, numbered("stopped", 51))
    page.get_by_role("link", name="Follow live").click()
    see(page, ".record", "stopped 50")
    see(page, ".status", "1 record was passed over")

    page.get_by_role("link", name="Older").first.click()
    see(page, ".record:first-child", "stopped 0")


@pytest.mark.soak
@pytest.mark.parametrize("query", ["follow=1", "follow=1&find=order", "before=3"])
def test_a_topic_that_is_created_again_is_read_again(node, admin, page, query):
    send(node, numbered("old order", 3))
    page.goto(f"http://{node.http}/#/topics/t?{query}")
    opener(page, 2).click()
    link = page.locator(".details a").get_attribute("href")

    admin.delete_topic("t")
    send(node, numbered("new order", 4))
    eventually(lambda: shown(page) == numbered("new order", 4)[::-1])
    see(page, "#records .notes", "deleted and created again")

    page.evaluate("link => location.hash = link", link)
    see(page, "#records .notes", "offset 2 of partition 0 is gone")
    assert page.locator(".details").count() == 0


@pytest.mark.soak
def test_a_deleted_topic_loses_its_records_and_the_page_doesnt_create_it(node, admin, page):
    send(node, ["secret"])
    page.goto(f"http://{node.http}/#/topics/t?follow=1")
    see(page, ".record", "secret")

    admin.delete_topic("t")
    see(page, "#records .notes", "There is no topic t.")
    assert (shown(page), admin.list_topics()) == ([], [])


def test_the_address_names_the_open_record_and_leads_to_it_or_says_that_it_is_gone(node, admin, page):
    admin.create_topic("t", partitions=8)
    send(node, numbered("order", 9), partition=3)
    page.set_viewport_size({"width": 360, "height": 640})
    page.goto(listing := f"http://{node.http}/#/topics/t?find=order")

    opener(page, 5, 3).click()
    eventually(lambda: page.url != listing)
    link = page.url
    opener(page, 5, 3).click()
    eventually(lambda: page.url == listing)

    def open_link(link):
        page.goto("about:blank")
        page.goto(link)
        see(page, "#settings tr", "retention.ms")

    open_link(link)
    eventually(lambda: page.locator(".details pre", has_text="order 5").evaluate(IS_ON_SCREEN))
    assert page.url == link

    with RawClient(node.bootstrap) as client:
        deleted = DeleteRecordsTopic(name="t", partitions=[DeleteRecordsPartition(partition_index=3, offset=7)])
        client.ask(DeleteRecordsRequest(topics=[deleted], timeout_ms=30_000), 2)
    open_link(link)
    note = page.locator("#records .notes p", has_text="The record at offset 5 of partition 3 is gone.")
    eventually(lambda: note.evaluate(IS_ON_SCREEN))
    assert page.locator(".details").count() == 0

    open_link(link.replace("offset=5", "offset=50"))
    see(page, "#records .notes", "There is no record at offset 50 of partition 3 yet.")


def test_back_leads_from_an_open_match_to_the_matches(node, page):
    send(node, ["order 1", "refund", "order 2"])
    page.goto(everything := f"http://{node.http}/#/topics/t")
    search(page, "order")
    see(page, ".status", "2 matches")
    matches = page.url

    for offsets in ([0], [0, 2]):
        for offset in offsets:
            opener(page, offset).click()
        page.go_back()
        page.locator(".details").first.wait_for(state="detached")
        assert (page.url, page.input_value("[name=find]"), shown(page)) == (matches, "order", ["order 2", "order 1"])

    opener(page, 0).click()
    page.get_by_role("link", name="Link to this record").click()
    see(page, ".record", "refund")
    page.go_back()
    see(page, ".status", "2 matches")

    page.go_back()
    see(page, ".record", "refund")
    assert page.url == everything


def test_a_late_record_with_an_old_timestamp_hides_no_partition(node, admin, page):
    admin.create_topic("t", partitions=2)
    began_ms = int(time.time() * 1000) - 400
    with Producer(node.bootstrap) as producer:
        for number in range(400):
            producer.send("t", f"order {number}", partition=number % 2, timestamp_ms=began_ms + number)
    send(node, ["late"], partition=1, ahead_s=-3600)

    page.goto(f"http://{node.http}/#/topics/t")
    see(page, ".status", "50 records")
    assert shown(page) == ["late", *numbered("order", 400)[:-50:-1]]


def test_a_json_schema_record_is_shown_and_copied_with_its_stored_digits(node_with_prices, page):
    stored = '{"price":19.90,"total":12345678901234567.89,"rate":1E3}'
    send(node_with_prices, [frame(1, stored.encode())])
    page.context.grant_permissions(["clipboard-read", "clipboard-write"])
    page.goto(f"http://{node_with_prices.http}/#/topics/t")
    opener(page, 0).click()

    assert page.locator(".details .literal").all_inner_texts() == ["19.90", "12345678901234567.89", "1E3"]
    assert shown(page) == [f"JSON Schema {stored}"]
    page.locator(".details").get_by_role("button", name="Copy").first.click()
    eventually(lambda: page.evaluate("navigator.clipboard.readText()") == stored)


@pytest.mark.soak
@pytest.mark.parametrize(("stored", "why"), [('{"price":"<b>free</b>"}', "price"), ('{"price":', "not valid JSON")])
def test_a_json_record_that_breaks_its_schema_is_shown_as_text_with_the_reason(node_with_prices, page, stored, why):
    send(node_with_prices, [frame(1, stored.encode())])
    page.goto(f"http://{node_with_prices.http}/#/topics/t")
    opener(page, 0).click()

    assert shown(page) == [f"breaks its schema {stored}"]
    assert why in page.inner_text(".details .warn")
    assert re.sub(r"\s", "", page.locator(".details pre").first.inner_text()) == stored


@pytest.mark.soak
@pytest.mark.parametrize("query", ["partition=3", "partition=3&follow=1", "before=0.0.0.1"])
def test_a_topic_that_is_created_again_with_fewer_partitions_shows_its_records(node, admin, page, query):
    admin.create_topic("t", partitions=4)
    send(node, ["old order"], partition=3)
    page.goto(link := f"http://{node.http}/#/topics/t?{query}")
    see(page, ".record", "old order")

    admin.delete_topic("t")
    admin.create_topic("t", partitions=2)
    send(node, ["new order"], partition=1)
    eventually(lambda: shown(page) == ["new order"])
    see(page, "#records .notes", "deleted and created again")

    page.goto("about:blank")
    page.goto(link)
    eventually(lambda: shown(page) == ["new order"])
    see(page, "#records .notes", "The link names a partition that this topic doesn't have")
    assert page.locator("#records .bad").count() == 0


@pytest.mark.soak
def test_one_line_says_why_no_partition_can_be_read_while_two_of_three_nodes_are_down(tmp_path, page):
    with cluster(tmp_path / "cluster", 3) as nodes:
        node = nodes.nodes[1]
        with Admin(node.bootstrap) as admin:
            admin.create_topic("t", partitions=6, replication_factor=3)
        send(node, ["order"])
        for node_id in (2, 3):
            nodes.nodes[node_id].kill()

        page.goto(f"http://{node.http}/#/topics/t")
        see(page, "#records .notes", "can't be read")
        (note,) = page.locator("#records .notes p").all_inner_texts()
        assert re.fullmatch(r"Partitions [0-9, ]+ can't be read: no leader answers\.", note)
        see(page, "#producers", re.compile("doesn't answer|nodes that answer"))
        assert "advertised" not in page.inner_text("main")


def test_a_search_ignores_spaces_around_its_text(node, page):
    send(node, ['{"id":"a-17"}'])
    page.goto(f"http://{node.http}/#/topics/t")
    search(page, " a-17 ")
    see(page, ".record mark", "a-17")

    page.goto(f"http://{node.http}/#/topics/t?find=%0917+")
    see(page, ".record mark", re.compile("^17$"))


def test_a_search_in_a_part_of_the_topic_offers_the_whole(node, admin, page):
    admin.create_topic("t", partitions=2)
    send(node, ["a-17 early", "linked"])
    send(node, ["a-17 elsewhere"], partition=1)
    page.goto(f"http://{node.http}/#/topics/t?partition=0&offset=1&order=oldest&open=1")
    see(page, ".details", "linked")

    search(page, "a-17")
    see(page, ".status", "No matches")
    offer = page.get_by_role("link", name="Search the whole topic")
    offer.click()
    eventually(lambda: sorted(shown(page)) == ["a-17 early", "a-17 elsewhere"])
    assert not offer.is_visible()


@pytest.mark.soak
@pytest.mark.parametrize(("exists", "said"), [(True, "No records."), (False, "There is no topic t.")])
def test_the_first_records_of_an_empty_or_missing_topic_appear(node, admin, page, exists, said):
    if exists:
        admin.create_topic("t")
    page.goto(f"http://{node.http}/#/topics/t")
    see(page, "#records", said)

    for value in ("first", "second"):
        send(node, [value])
        see(page, ".record", value)
    assert said not in page.inner_text("#records")


def test_the_focus_stays_in_the_table_when_its_record_leaves(node, page):
    send(node, ["first"])
    page.goto(f"http://{node.http}/#/topics/t?follow=1")
    opener(page, 0).focus()

    send(node, numbered("later", 60))
    opener(page, 0).wait_for(state="detached")
    assert page.locator(".record button:focus").count() == 1


def test_one_of_a_thing_is_singular(node, page):
    send(node, ["x"])
    page.goto(f"http://{node.http}/#/topics/t")
    opener(page, 0).click()
    see(page, ".details", "text, 1 byte")
    see(page, ".numbers", "1 offset")
    assert not re.search(r"\b1 (offsets|bytes)", page.inner_text("main"))


def test_no_emoji_is_cut_in_half(node, page):
    family = "👩‍👩‍👧"
    with Producer(node.bootstrap) as producer:
        for emoji in ("😀", family):
            producer.send("t", f"x{emoji * 150}", key=f"x{emoji * 150}")
            producer.send("t", f"{emoji * 150}.x")

    for query in ("", "?find=x"):
        page.goto(f"http://{node.http}/#/topics/t{query}")
        see(page, ".status", "4 matches" if query else "4 records")
        cells = page.locator("td.key, td.value").all_text_contents()
        assert {re.sub(f"😀|{family}|[ -~…\N{EN DASH}]", "", cell) for cell in cells} == {""}


@pytest.mark.soak
@pytest.mark.parametrize("failure", ["dies", pytest.param("hangs", marks=pytest.mark.soak)])
def test_records_stay_readable_while_a_real_outside_registry_fails(tmp_path, page, failure):
    address = free_address()
    with cluster(tmp_path / "outside", 1, settings={"schema.registry.listen": address}) as outside:
        registry = outside.nodes[1]
        url = f"http://{address}/subjects/t-value/versions"
        assert page.request.post(url, data={"schema": '"string"'}).json()["id"] == 1

        with cluster(tmp_path / "cluster", 1, settings={"schema.registry.url": f"http://{address}"}) as nodes:
            node = nodes.nodes[1]
            send(node, [b"\0\0\0\0\x01\x06tea"])
            if failure == "dies":
                registry.kill()
            else:
                os.kill(registry.pid, signal.SIGSTOP)

            page.goto(f"http://{node.http}/#/topics/t")
            see(page, ".record", "00 00 00 00 01 06 74 65 61")
            see(page, "#records .notes", "Some records aren't decoded: the schema registry is unavailable")
            see(page, "#schemas", "The schemas can't be shown: the schema registry is unavailable")

            if failure == "dies":
                registry.start()
            else:
                os.kill(registry.pid, signal.SIGCONT)
            see(page, ".record", 'Avro "tea"')
            see(page, "#schemas", "t-value")
            assert "unavailable" not in page.inner_text("main")
