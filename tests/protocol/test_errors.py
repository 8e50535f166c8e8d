import gzip
import importlib
import json
from pathlib import Path

from walrusmq.protocol import errors
from walrusmq.protocol.errors import ErrorCode, KafkaError, error_for

FACTS = json.loads(gzip.decompress((Path(__file__).parents[1] / "data" / "wire" / "facts.json.gz").read_bytes()))


def test_every_error_code_of_kafka_has_its_number_and_says_whether_to_retry() -> None:
    expected = {(row["name"], row["code"], row["retriable"]) for row in FACTS["errors"]}
    assert {(code.name, code.value, code.is_retriable) for code in ErrorCode} == expected


def test_each_exception_has_its_own_error_code() -> None:
    classes = [value for value in vars(errors).values() if isinstance(value, type) and issubclass(value, KafkaError)]
    codes = [cls.code for cls in classes]
    assert len(set(codes)) == len(codes)
    for cls in classes:
        assert cls.__name__.lower() in {
            cls.code.name.replace("_", "").lower(),
            cls.code.name.removesuffix("_EXCEPTION").replace("_", "").lower(),
            "kafkaerror",
        }


def test_the_base_error_has_the_unknown_server_error_code() -> None:
    assert KafkaError("why").code is ErrorCode.UNKNOWN_SERVER_ERROR
    assert str(KafkaError("why")) == "why"


def test_each_code_from_another_node_gives_an_error_with_that_code_or_the_base_error() -> None:
    importlib.import_module("walrusmq.broker.node")  # a node's modules define more kinds of errors

    for code in ErrorCode:
        error = error_for(code, "why")

        assert str(error) == "why"
        assert type(error) is KafkaError or error.code == code != ErrorCode.UNKNOWN_SERVER_ERROR
