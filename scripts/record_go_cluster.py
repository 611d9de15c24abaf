"""Usage: python3 scripts/record_go_cluster.py NATS_SERVER ARCHIVE [KIND]

Lets three nats-servers write volumes that differ, for tests/it/jetstream/go_cluster.rs. The member n0 is killed
early, so it misses a purge, deletions, an update, acknowledgements, and a new stream with an old name. The archive has
the stores n0 to n2, and in expected.json the last answers of nats-server about all messages and consumers.

With the KIND "killed", the volumes are equal, but all members are killed before they have written an index.
With "lagging", n0 is killed before the last changes of buckets and rings, and the others are killed afterwards.
"mixed" is like that for streams with several limits or kinds of consumers. It waits minutes for a snapshot.
With "queues", all members stop cleanly, and have chains of work queues and consumers without a state.
With "drained", work queues still have jobs when the streams that copy them are empty. n0 misses the end.
With "started", a restart would let streams copy finished jobs again: from an opt_start_seq on, or after an old job.
With "memory", streams are in memory. n0 misses deletions, and the others are killed afterwards.
With "encrypted", the history is the first one, and the files have the key "recorded".
"""

import json
import pathlib
import signal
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
    # nats-server can list a consumer that it has refused.
    consumers = [api(server, f"CONSUMER.INFO.{name}.{it}") for it in names if it != "refused"]
    return {"info": info, "messages": [it.get("message") for it in answers], "consumers": consumers}


def differing_history(servers: list[Server]) -> dict[str, Any]:
    server = servers[2]
    with_all_members(server)
    # A follower learns of the last commit with the next heartbeat.
    time.sleep(2)
    expected = {"SPREAD": describe(server, "SPREAD")}
    servers[0].stop()
    without_n0(server)
    return expected


def with_replaced_messages(server: Server) -> None:
    """Fills streams whose first message would be displaced by any removed one that returns."""
    names = ["HISTORY", "ERASED", "RAISED"]
    for name in names:
        define(server, "CREATE", name, max_msgs_per_subject=2, max_msgs=3)
    define(server, "CREATE", "EXPIRED", max_msgs=2, allow_msg_ttl=True)
    publish(server, "EXPIRED", 1)
    request(server, "EXPIRED.1", fields="Nats-TTL: 1")
    time.sleep(3)
    request(server, "EXPIRED.2")
    for name in names:
        publish(server, name, 1)
        for number in range(3):
            request(server, f"{name}.1", fields=f"Nats-Msg-Id: {number}")
    api(server, "STREAM.MSG.DELETE.HISTORY", {"seq": 3, "no_erase": True})
    api(server, "STREAM.MSG.DELETE.ERASED", {"seq": 3})
    define(server, "CREATE", "UNDONE", max_msgs_per_subject=2, duplicate_window=9 * 10**18)
    for sequence in range(1, 4):
        request(server, "UNDONE.0", fields=f"Nats-Msg-Id: {sequence}")
        # The first deletion fails.
        api(server, "STREAM.MSG.DELETE.UNDONE", {"seq": 4 if sequence == 1 else sequence, "no_erase": True}, bool)
    request(server, "UNDONE.1")
    define(server, "UPDATE", "RAISED", max_msgs=4)
    time.sleep(1)
    for name in names:
        request(server, f"{name}.2")


def killed_history(servers: list[Server]) -> dict[str, Any]:
    server = servers[2]
    define(server, "CREATE", "ROLLED_UP", max_msgs_per_subject=2, allow_rollup_hdrs=True)
    publish(server, "ROLLED_UP", 9)
    request(server, "ROLLED_UP.0", fields="Nats-Rollup: sub")
    define(server, "CREATE", "LATEST", max_msgs_per_subject=1)
    publish(server, "LATEST", 4)
    api(server, "STREAM.MSG.DELETE.LATEST", {"seq": 4, "no_erase": True})
    define(server, "CREATE", "PURGED")
    publish(server, "PURGED", 4)
    api(server, "STREAM.PURGE.PURGED", {"filter": "PURGED.0"})
    publish(server, "PURGED", 1)
    define(server, "CREATE", "BATCH", allow_atomic=True)
    for rest in ["1", "2", "3\r\nNats-Batch-Commit: 1"]:
        request(server, "BATCH.0", fields=f"Nats-Batch-Id: b\r\nNats-Batch-Sequence: {rest}")
    define(server, "CREATE", "CANCELLED", allow_msg_schedules=True)
    soon = time.strftime("%FT%TZ", time.gmtime(time.time() + 3))
    request(server, "CANCELLED.0", fields=f"Nats-Schedule: @at {soon}\r\nNats-Schedule-Target: CANCELLED.1")
    publish(server, "CANCELLED", 1)
    api(server, "STREAM.MSG.DELETE.CANCELLED", {"seq": 2, "no_erase": True})
    define(server, "CREATE", "PLACED", num_replicas=2, placement={"tags": ["!n2"]})
    publish(server, "PLACED", 3)
    define(server, "CREATE", "JOBS", retention="workqueue")
    publish(server, "JOBS", 4)
    define(server, "CREATE", "MIRROR", subjects=[], mirror={"name": "JOBS", "filter_subject": "JOBS.0"})
    define(server, "CREATE", "DRAINED", retention="workqueue", sources=[{"name": "PLACED"}])
    api(server, "STREAM.INFO.DRAINED", until=lambda it: it.get("state", {}).get("messages") == 3)
    add_consumer(server, "DRAINED", "worker")
    work(server, "DRAINED.worker", True, True, True)
    define(server, "CREATE", "ROOMY", discard="new", max_bytes=100_000)
    publish(server, "ROOMY", 3)
    define(server, "CREATE", "INTEREST", retention="interest", max_msgs=3)
    add_consumer(server, "INTEREST", "first", filter_subject="INTEREST.0")
    time.sleep(1)
    publish(server, "INTEREST", 7)
    # The log has this refused message, so its later sequences are too high.
    define(server, "CREATE", "SHIFTED")
    request(server, "SHIFTED.0", fields="Nats-Expected-Last-Msg-Id: none")
    publish(server, "SHIFTED", 3)
    with_replaced_messages(server)
    return {}


def lagging_history(servers: list[Server]) -> dict[str, Any]:
    """Gives each stream six messages on all members. The changes that n0 misses remove only the first of them."""
    server = servers[2]
    configs: dict[str, dict[str, Any]] = {
        "BUCKET": {"max_msgs_per_subject": 1}, "HISTORY": {"max_msgs_per_subject": 2}, "RING": {"max_msgs": 6},
        "BYTES": {"max_bytes": 6 * 40}, "ROLLED_UP": {"allow_rollup_hdrs": True}, "DELETED": {}, "PURGED": {},
        "JOBS": {"retention": "workqueue"},
    }
    for name, config in configs.items():
        define(server, "CREATE", name, **config)
        leader(server, f"STREAM.INFO.{name}")
        for key in "aabbcc" if name == "HISTORY" else "abcdef":
            request(server, f"{name}.{key}")
    add_consumer(server, "JOBS", "worker")
    time.sleep(2)
    servers[0].stop()
    for name in configs:
        leader(server, f"STREAM.INFO.{name}")
        request(server, f"{name}.a", fields="Nats-Rollup: sub" if name == "ROLLED_UP" else "")
    api(server, "STREAM.MSG.DELETE.DELETED", {"seq": 1, "no_erase": True})
    api(server, "STREAM.PURGE.PURGED", {"filter": "PURGED.a"})
    work(server, "JOBS.worker", True)
    return {}


def mixed_history(servers: list[Server]) -> dict[str, Any]:
    """Publishes six messages to each stream. The changes that n0 misses remove the first, but not the second."""
    server = servers[2]
    configs: dict[str, dict[str, Any]] = {
        "CAPPED": {"max_msgs_per_subject": 2, "max_msgs": 6}, "UNSEEN": {"max_msgs_per_subject": 2},
        "MEMORY_JOBS": {"retention": "workqueue"}, "FILTERED_JOBS": {"retention": "workqueue"},
        "MEMORY_INTEREST": {"retention": "interest"}, "CHANGED_INTEREST": {"retention": "interest"},
    }
    queues = [name for name, config in configs.items() if "retention" in config]
    for name, config in configs.items():
        define(server, "CREATE", name, **config)
        leader(server, f"STREAM.INFO.{name}")
    for name in queues:
        add_consumer(server, name, "a", filter_subject=f"{name}.a", mem_storage=name.startswith("MEMORY"))
        add_consumer(server, name, "b", filter_subject=f"{name}.b", mem_storage=name == "MEMORY_JOBS")
    time.sleep(1)
    for name in configs:
        for key in "abacde":
            request(server, f"{name}.{key}")
    time.sleep(2)
    servers[0].stop()
    leader(server, "STREAM.INFO.UNSEEN")
    for key in "xyz":
        request(server, f"UNSEEN.{key}")
    # nats-server takes a snapshot of each changed stream within this time.
    time.sleep(160)
    for subject in ["UNSEEN.a", "UNSEEN.b", "CAPPED.a", "CAPPED.a", "CAPPED.a"]:
        request(server, subject)
    for name in queues:
        work(server, f"{name}.a", True, True)
    for name in ["MEMORY_JOBS", "CHANGED_INTEREST"]:
        add_consumer(server, name, "x", filter_subject=f"{name}.x")
    return {}


def queues_history(servers: list[Server]) -> dict[str, Any]:
    server = servers[2]
    for name in ["SOURCED", "MIRRORED", "REFUSED"]:
        define(server, "CREATE", name, retention="workqueue")
    source = {"name": "SOURCED", "filter_subject": "SOURCED.0"}
    define(server, "CREATE", "DRAINED", retention="workqueue", subjects=[], sources=[source])
    define(server, "CREATE", "MIRROR", subjects=[], mirror={"name": "MIRRORED"})
    define(server, "CREATE", "BACKLOG", retention="interest")
    for name in ["DRAINED", "REFUSED", "BACKLOG"]:
        add_consumer(server, name, "worker", filter_subject="BACKLOG.0" if name == "BACKLOG" else "")
    time.sleep(1)
    config = {"durable_name": "refused", "ack_policy": "explicit", "filter_subject": "REFUSED.0"}
    api(server, "CONSUMER.CREATE.REFUSED.refused", {"stream_name": "REFUSED", "config": config}, bool)
    publish(server, "BACKLOG", 1)
    add_consumer(server, "BACKLOG", "memory", mem_storage=True, deliver_policy="new")
    time.sleep(3)
    for name in ["SOURCED", "MIRRORED", "REFUSED", "BACKLOG"]:
        publish(server, name, 5)
    work(server, "DRAINED.worker", True, True)
    return {}


def drained_history(servers: list[Server]) -> dict[str, Any]:
    """Copies the jobs 1 and 4 of each queue to another one, whose worker finishes them. They stay in two queues."""
    server = servers[2]
    names = ["HELD", "ORPHANED", "FINISHED"]
    for name in names:
        define(server, "CREATE", name, retention="workqueue")
        add_consumer(server, name, "worker", filter_subject=f"{name}.0")
        source = {"name": name, "filter_subject": f"{name}.0"}
        define(server, "CREATE", f"FROM_{name}", retention="workqueue", sources=[source])
        add_consumer(server, f"FROM_{name}", "worker")
    add_consumer(server, "FINISHED", "other", filter_subject="FINISHED.1")
    time.sleep(2)
    for name in names:
        publish(server, name, 5)
    api(server, "CONSUMER.DELETE.ORPHANED.worker")
    for consumer in ["FINISHED", "FROM_FINISHED", "FROM_ORPHANED"]:
        work(server, f"{consumer}.worker", True, True)
    time.sleep(2)
    servers[0].stop()
    leader(server, "STREAM.INFO.FROM_HELD")
    work(server, "FROM_HELD.worker", True, True)
    return {}


def started_history(servers: list[Server]) -> dict[str, Any]:
    """Copies five jobs of each queue to another one, which may refuse jobs. Its worker finishes them."""
    server = servers[2]
    for name in ["ACCEPTED", "PARTIAL"]:
        define(server, "CREATE", name, retention="workqueue")
        sources = [{"name": name, "opt_start_seq": 1}]
        define(server, "CREATE", f"FROM_{name}", retention="workqueue", sources=sources, discard="new", max_msgs=99)
        add_consumer(server, f"FROM_{name}", "worker")
        time.sleep(2)
        publish(server, name, 5)
        work(server, f"FROM_{name}.worker", *[True] * 5)
    # This copy keeps its first job. Its size limit makes the blocks small, so the later ones are deleted.
    define(server, "CREATE", "STUCK", retention="workqueue")
    sources = [{"name": "STUCK", "opt_start_seq": 1000}]  # nats-server moves this start back to the end
    define(server, "CREATE", "FROM_STUCK", retention="workqueue", sources=sources, discard="new", max_bytes=120_000)
    add_consumer(server, "FROM_STUCK", "worker")
    time.sleep(2)
    for number in range(5):
        request(server, "STUCK.0", "x" * 20_000)
        work(server, "FROM_STUCK.worker", number > 0)
    return {}


def memory_history(servers: list[Server]) -> dict[str, Any]:
    server = servers[2]
    define(server, "CREATE", "RENEWED")
    define(server, "CREATE", "SINGLE", storage="memory", num_replicas=1)
    for name in ["SPREAD", "DELETED"]:
        define(server, "CREATE", name, storage="memory")
    define(server, "CREATE", "COPY", subjects=[], sources=[{"name": "SPREAD"}])
    add_consumer(server, "SPREAD", "deleted")
    for name in ["SINGLE", "SPREAD"]:
        add_consumer(server, name, "worker")
        publish(server, name, 2)
        work(server, f"{name}.worker", True, True)
    api(server, "STREAM.INFO.COPY", until=lambda it: it.get("state", {}).get("messages") == 2)
    expected = {"SINGLE": describe(server, "SINGLE")}
    servers[0].stop()
    for name in ["DELETED", "RENEWED"]:
        api(server, f"STREAM.DELETE.{name}", until=lambda it: it.get("error", {}).get("err_code") == 10059)
    api(server, "CONSUMER.DELETE.SPREAD.deleted")
    define(server, "CREATE", "RENEWED", storage="memory", num_replicas=1, placement={"tags": ["n2"]})
    add_consumer(server, "RENEWED", "worker")
    return expected


HISTORIES = {
    "": differing_history, "killed": killed_history, "lagging": lagging_history, "mixed": mixed_history,
    "queues": queues_history, "drained": drained_history, "started": started_history, "encrypted": differing_history,
    "memory": memory_history,
}


def main(program: str, archive: str, mode: str = "") -> None:
    settings = "jetstream { key: recorded }" if mode == "encrypted" else ""
    is_killed = mode in ("killed", "lagging", "mixed", "memory")
    with tempfile.TemporaryDirectory() as folder, cluster([program], folder, settings) as servers:
        expected = HISTORIES[mode](servers)
        time.sleep(2)
        names = api(servers[2], "STREAM.NAMES")["streams"]
        expected |= {name: describe(servers[2], name) for name in names if name not in expected}
        pathlib.Path(folder, "expected.json").write_text(json.dumps(expected))
        for server in servers:
            server.process.send_signal(signal.SIGKILL if is_killed else signal.SIGTERM)
            server.process.wait()
        subprocess.run(["tar", "-czf", archive, "-C", folder, "expected.json", "n0", "n1", "n2"], check=True)


if len(sys.argv) < 3 or " ".join(sys.argv[3:]) not in HISTORIES:
    sys.exit(__doc__)
main(*sys.argv[1:])
