"""The administrative commands with wrong input, and against brokers that aren't WalrusMQ or answer oddly."""

import logging
import sys
from collections.abc import Iterator

import pytest
from support.external.foreign_broker import ForeignBroker, foreign_broker

from walrusmq.cli import main
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages import API_BY_KEY, describe_configs, describe_groups, list_offsets, offset_fetch
from walrusmq.protocol.messages.describe_cluster import DescribeClusterResponse, NodeDetails
from walrusmq.protocol.messages.list_groups import ListedGroup, ListGroupsResponse
from walrusmq.testing import Broker

ONLY_FOR_WALRUSMQ = ["node remove 2", "node drain 2", "node drain 2 --cancel", "node set a b", "state t", "rollover t"]
FOR_ANY_BROKER = [
    *("nodes", "doctor", "topics list", "topics create t", "topics describe t", "topics alter t -p 2 -c a=b"),
    *("topics delete t -y", "groups list", "groups describe g", "groups reset g -t t --to 1", "groups delete g -y"),
]
ODD = "a\x1b]0;title\x07\nforged\u202e\x9b[/]"
ESCAPED = "a\\x1b]0;title\\x07\\nforged\\u202e\\x9b[/]"


@pytest.fixture
def other(monkeypatch: pytest.MonkeyPatch) -> Iterator[ForeignBroker]:
    """It offers every API, and answers most with an empty response."""
    with foreign_broker() as other:
        monkeypatch.setenv("WALRUS_BOOTSTRAP", other.address)
        for api in API_BY_KEY.values():
            if api.name not in other.answers:
                other.answer(api.name, api.response())
        yield other


@pytest.mark.parametrize("words", ONLY_FOR_WALRUSMQ)
@pytest.mark.parametrize("is_old", [False, True])
def test_a_command_for_walrusmq_asks_nothing_of_another_broker(
    other: ForeignBroker, words: str, is_old: bool, capsys: pytest.CaptureFixture[str]
) -> None:
    if is_old:
        del other.answers["DescribeCluster"]
    assert main(words.split()) == 1
    assert "this command needs WalrusMQ" in capsys.readouterr().err
    assert {each.api for each in other.asked} <= {"ApiVersions", "Metadata", "DescribeCluster"}


def test_nodes_and_doctor_need_only_metadata(other: ForeignBroker, capsys: pytest.CaptureFixture[str]) -> None:
    del other.answers["DescribeCluster"], other.answers["DescribeLogDirs"]
    assert (main(["nodes"]), main(["doctor"])) == (0, 0)
    out = capsys.readouterr().out
    assert (out.count(other.address), "controller" in out) == (2, False)


@pytest.mark.parametrize("words", ONLY_FOR_WALRUSMQ + FOR_ANY_BROKER)
def test_an_empty_answer_is_at_worst_a_one_line_error(
    other: ForeignBroker, words: str, capsys: pytest.CaptureFixture[str]
) -> None:
    details = [NodeDetails(node_id=number, state="live") for number in (1, 2)]
    other.answer("DescribeCluster", DescribeClusterResponse(details=details))
    other.answer("UnregisterBroker", API_BY_KEY[64].response(error_code=30_000))
    code, lines = main(words.split()), capsys.readouterr().err.splitlines()
    is_refusal = code == 1 and "refused because of the warning above" in lines[-1]
    assert code <= len(lines) <= (2 if is_refusal else 1)


@pytest.mark.parametrize(
    "words",
    [
        *("topics create {}", "topics describe {}", "topics delete {} -y", "topics create t -c {}=1", "state {}"),
        *("groups describe {}", "groups delete {} -y", "groups reset g -t {} --to 0", "node set {} 1", "rollover {}"),
        *("topics create t -p {}", "topics create t -r {}", "node drain {}", "rollover wrong --to {}", "nodes -b {}:x"),
        *("topics alter wrong -c retention.ms={}", "topics alter wrong -p {}", "state wrong -p {}", "dump {}"),
    ],
)
def test_wrong_input_is_a_one_line_error(broker: Broker, words: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["register", "wrong", "-b", broker.bootstrap_servers]) == 0
    where = [] if "-b" in words or "dump" in words else ["-b", broker.bootstrap_servers]
    for wrong in (ODD, "\udcff", "9" * 300, "x" * 40_000):
        assert main([*(word.format(wrong) for word in words.split()), *where]) in (1, 2)
        error = capsys.readouterr().err
        assert error.removesuffix("\n").isprintable()
        assert "Admin." not in error


@pytest.mark.parametrize("is_terminal", [False, True])
def test_names_from_clients_and_brokers_are_escaped(
    other: ForeignBroker, is_terminal: bool, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys.stdout, "isatty", lambda: is_terminal)
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True)
    monkeypatch.setattr("click.termui.visible_prompt_func", lambda _: "yes")
    monkeypatch.setattr(logging.getLogger("walrusmq"), "propagate", False)  # to pytest's handlers
    monkeypatch.setenv("COLUMNS", "300")
    member = describe_groups.DescribedGroupMember(member_id=ODD, member_assignment=b"unreadable")
    group = describe_groups.DescribedGroup(group_state=ODD, members=[member])
    configs = [describe_configs.DescribeConfigsResourceResult(name=ODD, value=ODD, config_source=1)]
    ends = [
        list_offsets.ListOffsetsTopicResponse(
            name="t", partitions=[list_offsets.ListOffsetsPartitionResponse(offset=0)]
        )
    ]
    other.answer("ListOffsets", list_offsets.ListOffsetsResponse(topics=ends))
    other.answer("ListGroups", ListGroupsResponse(groups=[ListedGroup(group_id=ODD)]))
    other.answer("DescribeGroups", describe_groups.DescribeGroupsResponse(groups=[group]))
    other.answer("OffsetFetch", offset_fetch.OffsetFetchResponse(groups=[offset_fetch.OffsetFetchResponseGroup()]))
    results = [describe_configs.DescribeConfigsResult(configs=configs)]
    other.answer("DescribeConfigs", describe_configs.DescribeConfigsResponse(results=results))
    other.answer(
        "DescribeCluster", DescribeClusterResponse(details=[NodeDetails(node_id=2, state=ODD)], problems=[ODD])
    )
    other.answer("UnregisterBroker", API_BY_KEY[64].response(error_code=1, error_message=ODD))
    commands = "groups list", "groups describe {}", "groups delete {}", "topics describe t", "nodes", "doctor"
    for words in (*commands, "node drain 2"):
        main([word.format(ODD) for word in words.split()])
        shown = "".join(capsys.readouterr())
        assert ESCAPED in shown, words
        assert not any(raw in shown for raw in ("\x1b]", "\x07", "\nforged", "\u202e", "\x9b")), words


def test_a_group_whose_offsets_are_refused_hides_no_other(
    other: ForeignBroker, capsys: pytest.CaptureFixture[str]
) -> None:
    def offsets(request: offset_fetch.OffsetFetchRequest) -> offset_fetch.OffsetFetchResponse:
        code = ErrorCode.GROUP_AUTHORIZATION_FAILED if request.groups[0].group_id == "a" else 0
        return offset_fetch.OffsetFetchResponse(groups=[offset_fetch.OffsetFetchResponseGroup(error_code=code)])

    other.answers["OffsetFetch"] = offsets
    other.answer(
        "ListGroups", ListGroupsResponse(groups=[ListedGroup(group_id=name, group_state="Empty") for name in "ab"])
    )
    assert main(["groups", "list"]) == 0
    out, err = capsys.readouterr()
    assert out.split()[4:] == ["a", "Empty", "-", "b", "Empty", "-"]
    assert ("The lag of a is unknown" in err, "The lag of b" in err) == (True, False)


def test_advice_about_python_does_not_show(other: ForeignBroker, capsys: pytest.CaptureFixture[str]) -> None:
    for api in ("Metadata", "ApiVersions"):  # as a port that expects a login does, and one that expects TLS
        other.answer(api, None)
        assert main(["topics", "list"]) == 1
    assert main(["topics", "list", "-b", f"SASL_PLAINTEXT://{other.address}"]) == 2
    login, tls, scheme = capsys.readouterr().err.splitlines()
    assert ("a login" in login, "TLS" in tls, "--user" in scheme) == (True, True, True)
    assert "_" not in login + tls + scheme


def test_a_group_with_a_newer_protocol_is_described_without_members(
    other: ForeignBroker, capsys: pytest.CaptureFixture[str]
) -> None:
    refused = describe_groups.DescribedGroup(error_code=ErrorCode.GROUP_ID_NOT_FOUND)
    other.answer("DescribeGroups", describe_groups.DescribeGroupsResponse(groups=[refused]))
    other.answer("ListGroups", ListGroupsResponse(groups=[ListedGroup(group_id="g", group_state="Stable")]))
    other.answer("OffsetFetch", offset_fetch.OffsetFetchResponse(groups=[offset_fetch.OffsetFetchResponseGroup()]))
    assert (main(["groups", "describe", "g"]), main(["groups", "describe", "missing"])) == (0, 1)
    assert capsys.readouterr().out == "g: Stable, members unknown, lag unknown\n"
