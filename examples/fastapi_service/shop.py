"""A web service that publishes orders, and learns from another topic which of them have been shipped."""

import asyncio
import os
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager

from fastapi import FastAPI, HTTPException
from pydantic import BaseModel

from walrusmq import Consumer, Producer
from walrusmq.client import ClientError


class Order(BaseModel):
    number: int
    item: str


async def follow(shipments: Consumer, shipped: set[bytes | None]) -> None:
    async for record in shipments:
        shipped.add(record.key)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncGenerator[None]:
    broker = os.environ.get("KAFKA_BOOTSTRAP_SERVERS", "localhost:9092")
    app.state.shipped = set()
    async with (
        Producer(broker, value_serializer=Order.model_dump_json) as app.state.producer,
        # No group: each instance of the service needs all shipments, from the first one on.
        Consumer(broker, "shipments", unreachable_timeout_ms=None) as shipments,
        asyncio.TaskGroup() as tasks,
    ):
        following = tasks.create_task(follow(shipments, app.state.shipped))
        yield
        following.cancel()


app = FastAPI(lifespan=lifespan)


@app.post("/orders", status_code=202)
async def place(order: Order) -> None:
    try:
        await app.state.producer.send("orders", order, key=str(order.number))
    except ClientError as error:
        raise HTTPException(503, "The order couldn't be confirmed. Please try again.") from error


@app.get("/orders/{number}")
async def status(number: int) -> dict[str, bool]:
    return {"shipped": str(number).encode() in app.state.shipped}
