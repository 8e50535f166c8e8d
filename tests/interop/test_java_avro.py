"""Java's Avro library, on which Confluent's serializer is built, takes the schemas that classes give."""

import subprocess
from datetime import UTC, date, datetime, time
from decimal import Decimal
from enum import Enum
from uuid import UUID, uuid4

import pytest
from interop.compat.programs import ENVIRONMENT, RUN_TIMEOUT_S, Client, NotHere
from pydantic import BaseModel, Field, NaiveDatetime, create_model

from walrusmq.schemas.avro import AvroSchema
from walrusmq.schemas.building import Builder
from walrusmq.schemas.deriving.derived import Derived

pytestmark = [pytest.mark.soak, pytest.mark.timeout(900)]

State = Enum("State", {"NEW": "new", "UNDER_WAY": "under way"})


class Paid(BaseModel):
    id: UUID = Field(default_factory=uuid4)
    amount: Decimal = Field(max_digits=12, decimal_places=2)
    at: datetime
    local: NaiveDatetime
    opens: time
    counts: dict[int, list[int | str]]
    earlier: Paid | None = None


NewPaid = create_model(
    "Paid",
    **{name: (field.annotation, field) for name, field in Paid.model_fields.items() if name != "earlier"},
    fee=(Decimal, Field(Decimal("-1.50"), max_digits=4, decimal_places=2)),
    due=(date | None, date(2030, 1, 31)),
    state=(State, State.UNDER_WAY),
)


def test_java_reads_a_record_with_the_defaults_of_a_newer_class_and_we_read_its_record(workshop):
    try:
        command = workshop.command(Client("Avro", lambda: "as in pom.xml", "echo", "avro"))
    except NotHere as reason:
        pytest.skip(str(reason))
    moment = datetime(2030, 1, 2, 3, 4, 5, 6, UTC)
    values = {"id": UUID(int=5), "amount": Decimal("19.99"), "at": moment, "local": moment.replace(tzinfo=None)}
    values |= {"opens": moment.time(), "counts": {1: [2, "a"]}}
    old, new = (Derived([kind], "AVRO").text for kind in (Paid, NewPaid))

    data = AvroSchema.parse(old, {}).encode(Paid(**values, earlier=Paid(**values)))
    done = subprocess.run(
        [*command, old, new, data.hex()], env=ENVIRONMENT, capture_output=True, text=True, timeout=RUN_TIMEOUT_S
    )
    assert done.returncode == 0, done.stderr

    *fields, written = done.stdout.splitlines()
    assert fields == [
        f"id={UUID(int=5)}",
        "amount=19.99",
        "at=2030-01-02T03:04:05.000006Z",
        "local=2030-01-02T03:04:05.000006",
        "opens=03:04:05.000006",
        "counts={1=[2, a]}",
        "fee=-1.50",
        "due=2030-01-31",
        "state=UNDER_WAY",
    ]
    assert AvroSchema.parse(new, {}).build(bytes.fromhex(written), Builder(NewPaid)) == NewPaid(**values)
