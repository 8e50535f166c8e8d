"""Count the words in one topic, and publish the totals to a compacted one."""

import asyncio
import os
from collections import Counter

from walrusmq import Admin, Consumer, Producer

BROKER = os.environ.get("KAFKA_BOOTSTRAP_SERVERS", "localhost:9092")
LINES = ["the time has come the walrus said", "the walrus and the carpenter"]


async def main() -> None:
    async with Admin(BROKER) as admin:
        if "word-counts" not in await admin.list_topics():
            await admin.create_topic("word-counts", configs={"cleanup.policy": "compact"})

    async with Producer(BROKER) as producer:
        for line in LINES:
            await producer.send("lines", line)

        counts: Counter[str] = Counter()
        async with Consumer(BROKER, "lines", value_deserializer=bytes.decode) as consumer:
            async for record in consumer.read(until="end"):
                counts.update((record.value or "").split())

        for word, count in counts.items():
            await producer.enqueue("word-counts", str(count), key=word)

    for word, count in counts.most_common(2):
        print(word, count)


if __name__ == "__main__":
    asyncio.run(main())
