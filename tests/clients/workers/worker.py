"""Worker with nats-py for scripts/failover, which describes its roles and its output.

The library has no `consume`, so that role is a subscription to a durable push consumer.
"""

import asyncio
import contextlib
import functools
import itertools
import sys
from collections.abc import Awaitable, Callable

import nats
from nats.aio.msg import Msg

INTERVAL = 0.05


async def say(*words: object) -> None:
    print(*words, flush=True)


async def work(role: str, job: Msg) -> None:
    await say(role, job.data.decode())
    await job.ack()


async def repeat(role: str, call: Callable[[int], Awaitable[None]]) -> None:
    """Calls a function for ever, and prints its errors."""
    for number in itertools.count(1):
        try:
            await call(number)
        except nats.errors.Error as error:
            await say(role, "error", error)
        await asyncio.sleep(INTERVAL)


async def main() -> None:
    connection = await nats.connect(sys.argv[1:], dont_randomize=True,
                                    disconnected_cb=functools.partial(say, "connection down"),
                                    reconnected_cb=functools.partial(say, "connection up"),
                                    error_cb=functools.partial(say, "connection error"))
    js = connection.jetstream()
    bucket = await js.key_value("KEYS")

    async def consume(job: Msg) -> None:
        await work("consume", job)

    async def read(message: Msg) -> None:
        await say("ordered", message.data.decode())

    await js.subscribe("JOBS", durable="py-consume", cb=consume, manual_ack=True)
    await js.subscribe("$KV.KEYS.>", cb=read, ordered_consumer=True)
    fetched = await js.pull_subscribe_bind("py-fetch", "JOBS")
    watcher = await bucket.watchall()

    async def fetch(_: int) -> None:
        while True:
            # A timeout is the library's way to return an empty batch.
            with contextlib.suppress(TimeoutError):
                for job in await fetched.fetch():
                    await work("fetch", job)

    async def watch() -> None:
        async for entry in watcher:
            if entry and entry.value:
                await say("watch", entry.value.decode())
        await say("watch error the watcher has ended")

    async def get(number: int) -> None:
        await bucket.get("0")
        await say("get", number)

    async def publish(number: int) -> None:
        await js.publish("RESULTS")
        await say("publish", number)

    await asyncio.gather(repeat("fetch", fetch), watch(), repeat("get", get), repeat("publish", publish))


asyncio.run(main())
