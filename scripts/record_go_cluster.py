"""Usage: python3 scripts/record_go_cluster.py NATS_SERVER ARCHIVE

Lets three nats-servers write volumes that differ, for tests/it/jetstream/go_cluster.rs. The member n0 is killed
early, so it misses a purge, deletions, an update, acknowledgements, and a new stream with an old name. The archive has
the stores n0 to n2, and in expected.json the last answers of nats-server about all messages and consumers.
"""

import json
import pathlib
import subprocess
import sys
import tempfile
import time
from typing import Any

from members import api, cluster, leader, request
from server_process import Server


def publish(server: Server, stream: str, count: int) -> None:
    leader(server, f"STREAM.INFO.{stream}")
    for number in range(count):
        request(server, f"{stream}.{number % 3}", f"{number} at {time.time_ns()}")


def define(server: Server, verb: str, name: str, **config: object) -> None:
    api(server, f"STREAM.{verb}.{name}", {"name": name, "subjects": [f"{name}.*"], "num_replicas": 3, **config})


def add_consumer(server: Server, stream: str, name: str, **more: object) -> None:
    config = {"durable_name": name, "ack_policy": "explicit", **more}
    api(server, f"CONSUMER.CREATE.{stream}.{name}", {"stream_name": stream, "config": config})


def work(server: Server, consumer: str, *acknowledged: bool) -> None:
    leader(server, f"CONSUMER.INFO.{consumer}")
    for is_acknowledged in acknowledged:
        reply, _ = request(server, f"$JS.API.CONSUMER.MSG.NEXT.{consumer}")
        if is_acknowledged:
            request(server, reply)


def with_all_members(server: Server) -> None:
    for name in ["BEHIND", "PURGED", "DELETED", "RENEWED", "UPDATED", "SPREAD"]:
        define(server, "CREATE", name)
        publish(server, name, 10)
    define(server, "CREATE", "JOBS", retention="workqueue")
    define(server, "CREATE", "SINGLE", num_replicas=1, placement={"tags": ["n2"]})
    define(server, "CREATE", "DELETED_SINGLE", num_replicas=1, placement={"tags": ["n0"]})
    for name in ["JOBS", "SINGLE", "DELETED_SINGLE"]:
        publish(server, name, 10)
    for stream, name in [("BEHIND", "moved"), ("BEHIND", "deleted"), ("BEHIND", "renewed"), ("JOBS", "worker")]:
        add_consumer(server, stream, name)
        work(server, f"{stream}.{name}", True, True, True)
    define(server, "CREATE", "INTEREST", retention="interest")
    add_consumer(server, "INTEREST", "memory", mem_storage=True)
    publish(server, "INTEREST", 3)
    define(server, "CREATE", "EMPTIED", retention="workqueue", sources=[{"name": "SPREAD"}])
    api(server, "STREAM.INFO.EMPTIED", until=lambda it: it.get("state", {}).get("messages") == 10)
    add_consumer(server, "EMPTIED", "worker")
    work(server, "EMPTIED.worker", *[True] * 10)
    # nats-server keeps each of these consumers on one random member.
    for number in range(6):
        add_consumer(server, "SPREAD", f"single{number}", num_replicas=1)
        work(server, f"SPREAD.single{number}", *[True] * number, False)


def without_n0(server: Server) -> None:
    publish(server, "BEHIND", 5)
    api(server, "STREAM.MSG.DELETE.BEHIND", {"seq": 9})
    api(server, "STREAM.PURGE.PURGED", {"filter": "PURGED.1"})
    for name in ["DELETED", "RENEWED", "DELETED_SINGLE"]:
        api(server, f"STREAM.DELETE.{name}", until=lambda it: it.get("error", {}).get("err_code") == 10059)
    define(server, "CREATE", "RENEWED")
    publish(server, "RENEWED", 2)
    define(server, "UPDATE", "UPDATED", num_replicas=1, description="updated")
    for name in ["deleted", "renewed"]:
        api(server, f"CONSUMER.DELETE.BEHIND.{name}")
    add_consumer(server, "BEHIND", "renewed")
    for consumer in ["BEHIND.moved", "JOBS.worker"]:
        work(server, consumer, True, False, True)


def describe(server: Server, name: str) -> dict[str, Any]:
    info = api(server, f"STREAM.INFO.{name}")
    answers = [api(server, f"STREAM.MSG.GET.{name}", {"seq": it + 1}, bool) for it in range(info["state"]["last_seq"])]
    names = api(server, f"CONSUMER.NAMES.{name}")["consumers"]
    consumers = [api(server, f"CONSUMER.INFO.{name}.{it}") for it in names]
    return {"info": info, "messages": [it.get("message") for it in answers], "consumers": consumers}


def main(program: str, archive: str) -> None:
    with tempfile.TemporaryDirectory() as folder, cluster([program], folder) as servers:
        server = servers[2]
        with_all_members(server)
        # A follower learns of the last commit with the next heartbeat.
        time.sleep(2)
        expected = {"SPREAD": describe(server, "SPREAD")}
        servers[0].stop()
        without_n0(server)
        time.sleep(2)
        names = api(server, "STREAM.NAMES")["streams"]
        expected |= {name: describe(server, name) for name in names if name not in expected}
        pathlib.Path(folder, "expected.json").write_text(json.dumps(expected))
        for server in servers:
            server.process.terminate()
            server.process.wait()
        subprocess.run(["tar", "-czf", archive, "-C", folder, "expected.json", "n0", "n1", "n2"], check=True)


if len(sys.argv) != 3:
    sys.exit(__doc__)
main(*sys.argv[1:])
