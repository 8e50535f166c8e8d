"""Set aside a record that can't be handled, so that it doesn't block the others."""

import asyncio
import os

from walrusmq import Consumer, Producer, Record

BROKER = os.environ.get("KAFKA_BOOTSTRAP_SERVERS", "localhost:9092")


async def charge(payment: Record[bytes, int]) -> None:
    print("charged", payment.value)


async def charge_payments() -> None:
    async with Consumer(BROKER, "payments", group="cashier", value_deserializer=int) as consumer:
        await consumer.process(charge, concurrency=8, retries=1, dead_letter="dlq.payments", until="end")


async def main() -> None:
    async with Producer(BROKER) as producer:
        for amount in ("10", "plenty", "30"):
            await producer.send("payments", amount, key="customer-7")

    await charge_payments()

    async with Consumer(BROKER, "dlq.payments") as consumer:
        async for letter in consumer.read(until="end"):
            print("set aside", letter.value, "from offset", letter.header("dead-letter-offset"))


if __name__ == "__main__":
    asyncio.run(main())
