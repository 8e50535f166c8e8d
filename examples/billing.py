"""A service that writes an invoice for each order, and loses none when it crashes. SIGTERM or Ctrl-C stops it."""

import asyncio
import os
import signal
from contextlib import suppress

from walrusmq import Consumer, Producer

BROKER = os.environ.get("KAFKA_BOOTSTRAP_SERVERS", "localhost:9092")


async def main() -> None:
    # Ctrl-C cancels this task, and so does SIGTERM now. The consumer then commits only the finished orders, and leaves
    # its group. Don't commit in `finally`: that would cover the order in hand.
    task = asyncio.current_task()
    assert task is not None
    signal.signal(signal.SIGTERM, lambda *_: task.get_loop().call_soon_threadsafe(task.cancel))

    async with Producer(BROKER) as producer, Consumer(BROKER, "orders", group="billing") as consumer:
        async for order in consumer:
            # The consumer commits an order only once its invoice is stored.
            await producer.enqueue("invoices", order.value)


if __name__ == "__main__":
    with suppress(KeyboardInterrupt, asyncio.CancelledError):
        asyncio.run(main())
