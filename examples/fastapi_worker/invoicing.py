"""A web service that also works in the background: it writes an invoice for each order."""

import asyncio
import json
import logging
import os
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager

from fastapi import FastAPI, HTTPException

from walrusmq import Consumer, Producer, Record


async def bill(order: Record) -> None:
    amount = json.loads(order.value or b"")["amount"]
    await app.state.producer.send("invoices", f"{amount} EUR", key=order.key)


async def work(orders: Consumer) -> None:
    try:
        await orders.process(bill, concurrency=8, retries=2, dead_letter="dlq.orders", stop_timeout_ms=5000)
    except Exception:
        logging.exception("invoicing has stopped")  # the server goes on, and /healthz tells


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncGenerator[None]:
    broker = os.environ.get("KAFKA_BOOTSTRAP_SERVERS", "localhost:9092")
    async with Producer(broker) as app.state.producer, Consumer(broker, "orders", group="invoicing") as orders:
        app.state.worker = asyncio.create_task(work(orders))
        try:
            yield
        finally:
            # Let the running handlers finish while the producer is open. Closing the consumer then commits them.
            orders.stop_processing()
            await app.state.worker


app = FastAPI(lifespan=lifespan)


@app.get("/healthz")
async def health() -> None:
    """Use this as the liveness probe, so that a service whose worker has stopped is restarted."""
    if app.state.worker.done():
        raise HTTPException(503, "Invoicing has stopped.")
