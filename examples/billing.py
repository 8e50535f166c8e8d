"""A service that writes an invoice for each order, and loses none when it crashes. It runs until you stop it."""

import asyncio
import os

from walrusmq import Consumer, Producer

BROKER = os.environ.get("KAFKA_BOOTSTRAP_SERVERS", "localhost:9092")


async def main() -> None:
    async with Producer(BROKER) as producer, Consumer(BROKER, "orders", group="billing") as consumer:
        async for order in consumer:
            # `send` waits for the broker. With `enqueue`, which doesn't, the crash test finds lost orders.
            await producer.send("invoices", order.value)


if __name__ == "__main__":
    asyncio.run(main())
