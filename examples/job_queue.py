"""A job queue: two workers share one partition. A job that fails is tried again, and an invalid one is given up."""

import asyncio
import json
import os

from walrusmq import Producer, ShareConsumer, ShareRecord

BROKER = os.environ.get("KAFKA_BOOTSTRAP_SERVERS", "localhost:9092")
PICTURES = [("walrus.png", 640), ("seal.png", 320), ("orca.png", -1), ("puffin.png", 800)]
outcomes: list[str] = []


async def work() -> None:
    """In production, each worker is a process of its own, and runs without ``idle_timeout_ms``."""

    async def resize(job: ShareRecord) -> None:
        name, width = json.loads(job.value or b"")
        if width <= 0:
            consumer.reject(job)  # another attempt wouldn't help
            outcomes.append(f"{name}: rejected")
            return
        if name == "seal.png" and job.delivery_count == 1:
            raise ConnectionError("the picture store is busy")  # the job goes back to the queue
        await asyncio.sleep(0.1)
        outcomes.append(f"{name}: resized in attempt {job.delivery_count}")

    async with ShareConsumer(BROKER, "pictures", group="resizers") as consumer:
        await consumer.process(resize, concurrency=2, idle_timeout_ms=500)


async def main() -> None:
    async with Producer(BROKER) as producer:
        for picture in PICTURES:
            await producer.send("pictures", json.dumps(picture), partition=0)
    await asyncio.gather(work(), work())
    print(*sorted(outcomes), sep="\n")


if __name__ == "__main__":
    asyncio.run(main())
