"""Turn each order into one invoice, whatever fails in between."""

import asyncio
import os

from walrusmq import Consumer, Producer
from walrusmq.client import OutcomeUnknown, TransactionAborted, TransactionTimedOut

BROKER = os.environ.get("KAFKA_BOOTSTRAP_SERVERS", "localhost:9092")
FLAKY = {b"milk"}


def invoice_for(order: bytes | None) -> bytes:
    if order in FLAKY:
        FLAKY.clear()
        raise ConnectionError("the price list didn't answer")
    return b"invoice for %s" % order


async def write_invoices() -> None:
    async with (
        Producer(BROKER, transactional_id="invoicing-1") as producer,  # each running instance has an id of its own
        Consumer(BROKER, "orders", group="invoicing", enable_auto_commit=False) as consumer,
    ):
        max_records = 100
        while any((await consumer.lag()).values()):  # a service would go on forever
            batches = await consumer.getmany(timeout_ms=1000, max_records=max_records)
            try:
                async with producer.transaction(consumer):
                    for orders in batches.values():
                        for order in orders:
                            await producer.enqueue("invoices", invoice_for(order.value), key=order.key)
            except TransactionTimedOut:
                if max_records == 1:
                    raise  # even one order needs a longer transaction_timeout_ms
                max_records = max(max_records // 10, 1)  # the same batch would time out again
            except (ConnectionError, TransactionAborted, OutcomeUnknown) as error:
                print("trying again:", error)  # the consumer goes back to the first order without an invoice


async def main() -> None:
    async with Producer(BROKER) as producer:
        for item in ("tea", "milk", "sugar"):
            await producer.send("orders", item, key="ada")

    await write_invoices()

    async with Consumer(BROKER, "invoices", value_deserializer=bytes.decode) as consumer:
        async for record in consumer.read(until="end"):
            print(record.value)


if __name__ == "__main__":
    asyncio.run(main())
