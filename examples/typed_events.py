"""Two kinds of event share a topic. Their classes give the schemas. It needs pydantic, and a schema registry."""

import asyncio
import os
from decimal import Decimal

from pydantic import BaseModel, Field

from walrusmq import Consumer, Producer
from walrusmq.client import SchemaDeserializer, SchemaSerializer

BROKER = os.environ.get("KAFKA_BOOTSTRAP_SERVERS", "localhost:9092")
REGISTRY = os.environ.get("SCHEMA_REGISTRY_URL", "http://localhost:8081")


class Paid(BaseModel):
    id: int
    amount: Decimal = Field(max_digits=12, decimal_places=2)


class Shipped(BaseModel):
    id: int
    carrier: str


async def main() -> None:
    # The events of one order have the same key, so they stay in order.
    async with Producer(BROKER, value_serializer=SchemaSerializer(REGISTRY, Paid | Shipped)) as producer:
        await producer.send("order-events", Paid(id=1, amount=Decimal("19.99")), key="1")
        await producer.send("order-events", Shipped(id=1, carrier="sledge"), key="1")

    events = SchemaDeserializer(REGISTRY, into=Paid | Shipped)
    async with Consumer(BROKER, "order-events", value_deserializer=events) as consumer:
        async for record in consumer.read(until="end"):
            match record.value:
                case Paid(id=order, amount=amount):
                    print(f"order {order}: paid {amount}")
                case Shipped(id=order, carrier=carrier):
                    print(f"order {order}: shipped by {carrier}")


if __name__ == "__main__":
    asyncio.run(main())
