"""A FastStream app that answers a sign-up with a greeting, and then exits."""

import asyncio
import os

from faststream import FastStream

from walrusmq.faststream import WalrusBroker

broker = WalrusBroker(os.environ.get("KAFKA_BOOTSTRAP_SERVERS", "localhost:9092"), logger=None)
app = FastStream(broker, logger=None)


@broker.subscriber("sign-ups", group_id="greeter", auto_offset_reset="earliest")
@broker.publisher("welcomes")
async def greet(user: dict[str, str]) -> str:
    return f"Welcome, {user['name']}!"


@broker.subscriber("welcomes")
async def show(greeting: str) -> None:
    print(greeting)
    app.exit()


@app.after_startup
async def sign_up() -> None:
    await broker.publish({"name": "Ada"}, "sign-ups")


if __name__ == "__main__":
    asyncio.run(app.run())
