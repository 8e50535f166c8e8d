"""Read a topic again from a point in time."""

import asyncio
import os
from datetime import UTC, datetime, timedelta

from walrusmq import Admin, Consumer, Producer

BROKER = os.environ.get("KAFKA_BOOTSTRAP_SERVERS", "localhost:9092")


async def main() -> None:
    now = datetime.now(UTC)
    async with Producer(BROKER) as producer:
        for minutes in (90, 45, 5):
            then = now - timedelta(minutes=minutes)
            await producer.send("readings", f"{minutes} minutes ago", timestamp_ms=int(then.timestamp() * 1000))

    # A consumer without a group reads the last hour, and affects nobody else.
    async with Consumer(BROKER, "readings", auto_offset_reset=now - timedelta(hours=1)) as consumer:
        async for record in consumer.read(until="end"):
            print("alone:", record.value)

    # To make a group start from a time, stop its members and move its offsets.
    async with Admin(BROKER) as admin:
        await admin.reset_group("reports", now - timedelta(minutes=10), "readings")
    async with Consumer(BROKER, "readings", group="reports") as consumer:
        async for record in consumer.read(until="end"):
            print("group:", record.value)


if __name__ == "__main__":
    asyncio.run(main())
