"""Usage: scripts/interop.py SERVER [ARGUMENT...] -- tests application features with nats-py; see scripts/interop."""
import asyncio
import sys

import nats
from nats.errors import NoRespondersError
from server_process import Server


async def confirm(client: nats.NATS) -> None:
    """Waits until the server has processed all earlier operations of a client."""
    # nats-py writes the PING of a flush ahead of its buffered operations. The second PING follows them.
    await client.flush()
    await client.flush()


async def application(url):
    """Tests publish and subscribe, wildcards, queue groups, headers, requests, auto-unsubscribe and drain."""
    errors = []

    async def note(error):
        errors.append(error)

    a = await nats.connect(url, error_cb=note, name="interop a")
    b = await nats.connect(url, error_cb=note, name="interop b", no_echo=True)
    got = {"plain": [], "wild": [], "queue": 0}

    async def plain(msg):
        got["plain"].append(msg.data)

    async def wild(msg):
        got["wild"].append((msg.subject, (msg.headers or {}).get("Kind")))

    async def queue(msg):
        got["queue"] += 1

    await a.subscribe("day.plain", cb=plain)
    await a.subscribe("day.*.>", cb=wild)
    for client in (a, b):
        await client.subscribe("day.work", queue="workers", cb=queue)
    limited = await a.subscribe("day.limited", cb=plain)
    await limited.unsubscribe(limit=2)
    await confirm(a)
    await confirm(b)
    for n in range(1000):
        await b.publish("day.plain", b"%d" % n)
    await b.publish("day.wild.x.y", b"w", headers={"Kind": "tested"})
    await b.publish("day.plain", b"big" * 100_000)
    for _ in range(100):
        await a.publish("day.work", b"job")
    for n in range(5):
        await b.publish("day.limited", b"limited %d" % n)
    await confirm(b)
    await confirm(a)
    for _ in range(200):
        if len(got["plain"]) >= 1003 and got["wild"] and got["queue"] >= 100:
            break
        await asyncio.sleep(0.02)
    in_order = [b"%d" % n for n in range(1000)] + [b"big" * 100_000]
    assert [m for m in got["plain"] if not m.startswith(b"limited")] == in_order, "plain messages differ"
    assert got["plain"].count(b"limited 0") == 1 and b"limited 2" not in got["plain"], "limit of 2 not kept"
    assert got["wild"] == [("day.wild.x.y", "tested")], got["wild"]
    assert got["queue"] == 100, got["queue"]

    async def answer(msg):
        await msg.respond(b"answer to " + msg.data)

    await a.subscribe("day.service", cb=answer)
    await confirm(a)
    reply = await b.request("day.service", b"question", timeout=2)
    assert reply.data == b"answer to question", reply.data
    try:
        await b.request("day.nobody", b"", timeout=2)
        raise AssertionError("a request to nobody was answered")
    except NoRespondersError:
        pass
    await a.drain()
    await b.drain()
    assert not errors, errors


def main():
    with Server(sys.argv[1:]) as server:
        asyncio.run(asyncio.wait_for(application(server.url), 30))
        server.terminate()
    print("interop: nats-py", nats.__version__ if hasattr(nats, "__version__") else "", *sys.argv[2:], "ok")


if __name__ == "__main__":
    main()
