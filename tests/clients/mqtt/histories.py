"""Compares a server with Debian's Mosquitto in random histories of MQTT 3.1.1 and 5.

Each step runs on Mosquitto first, where PINGREQ shows that all deliveries have arrived. The server must then give the
same codes and deliveries. A surplus delivery shows in a later step, or before the markers at the end. A difference is
printed with its seed and its steps. Both brokers run once, and each history has its own topics and client ids.

The comparison leaves out what the standard leaves open:
- The filters of a session never overlap, so the number of copies does not matter.
- Deliveries keep their order only within one topic and one QoS.
- Packet identifiers, the flag DUP, the aliases of a broker and the time that a message has waited are ignored.
- A delivery counts when its client acknowledges it. A broker can choose which ones fill the Receive Maximum.
- Neither broker queues messages with QoS 0. A connection ignores the will of the one before it, if that has QoS 0.
- A broker can read the retained messages after SUBACK, so the next step waits for a retained marker.
- All reason codes for an accepted PUBLISH are equal. The properties of answers are ignored.
- A client does not change its filters while it has open deliveries.

There are no timers, shared subscriptions or malformed packets. `MosquittoPlayer` names the faults of Mosquitto, and
the one known difference of gnatsd.
"""

import argparse
import contextlib
import os
import pathlib
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from connection import HOST, TIMEOUT, ViolationError, require
from generator import CLIENTS, Generator
from installs import debian_program
from members import free_port
from players import MARKER, MosquittoPlayer, Player
from server_process import Server, is_listening
from steps import Connect, Filter, Publish, Step, Subscribe
from wire import V5

# Client that gets all messages. Its deliveries show that the broker has handled a step.
OBSERVER = CLIENTS + 1
OPENING: list[Step] = [
    Connect(OBSERVER, V5, is_clean=True),
    Publish(OBSERVER, (MARKER,)),
    Subscribe(OBSERVER, (Filter("#", 2, retain_as_published=True),)),
]
# Longest time in seconds between two checks whether a broker has started.
PAUSE = 0.01


@contextlib.contextmanager
def run_server(command: list[str], folder: pathlib.Path) -> Iterator[int]:
    """Runs the server, and yields its port for MQTT."""
    config = folder / "server.conf"
    config.write_text(f'jetstream {{ store_dir: "{folder}/store" }}\nmqtt {{ listen: "{HOST}:-1" }}\n')
    with Server([*command, "-c", str(config)]) as server:
        deadline = time.monotonic() + TIMEOUT
        while not (found := re.search(r"MQTT clients on \S+:(\d+)\s", server.log())):
            assert time.monotonic() < deadline, server.log()
            time.sleep(PAUSE)
        yield int(found[1])
        server.check_running()


@contextlib.contextmanager
def run_mosquitto(folder: pathlib.Path) -> Iterator[int]:
    """Runs Mosquitto, and yields its port."""
    os.environ["PATH"] += ":/usr/sbin"
    program = debian_program("mosquitto")
    port = free_port()
    config = folder / "mosquitto.conf"
    config.write_text(f"listener {port} {HOST}\nallow_anonymous true\nset_tcp_nodelay true\nlog_dest none\n")
    with subprocess.Popen([program, "-c", config]) as process:
        try:
            deadline = time.monotonic() + TIMEOUT
            while not is_listening(port):
                assert process.poll() is None and time.monotonic() < deadline, "Mosquitto has not started"
                time.sleep(PAUSE)
            yield port
        finally:
            process.kill()


@contextlib.contextmanager
def blaming(broker: str) -> Iterator[None]:
    """Adds the name of a broker to the errors that it causes."""
    try:
        yield
    except (ViolationError, OSError, EOFError, ValueError) as error:
        raise ViolationError(f"{broker}: {error}") from error


def compare_step(step: Step, reference: Player, tested: Player) -> int:
    """Plays a step on both brokers. Returns the number of equal deliveries, or raises ViolationError."""
    with blaming("Mosquitto"):
        codes = reference.play(step)
        clients = sorted(reference.connections, key=lambda it: (it != step.client, it != OBSERVER))
        expected = {client: reference.take(client) for client in clients}
    with blaming("server"):
        own_codes = tested.play(step)
        require(own_codes == codes, f"the answer has {own_codes}, and that of Mosquitto has {codes}")
        for client, messages in expected.items():
            got = tested.take(client, len(messages))
            require(got == messages, f"client {client} gets\n    {got}\n  but from Mosquitto\n    {messages}")
    return sum(map(len, expected.values()))


def compare(seed: int, reference_port: int, tested_port: int) -> int | None:
    """Returns the number of deliveries in a history. Prints a difference with its steps, and then returns None."""
    reference, tested = MosquittoPlayer(reference_port, f"h{seed}"), Player(tested_port, f"h{seed}")
    played: list[Step] = []
    deliveries = 0
    with contextlib.closing(reference), contextlib.closing(tested):
        for step in [*OPENING, *Generator(seed).history()]:
            played.append(step)
            try:
                deliveries += compare_step(step, reference, tested)
            except ViolationError as error:
                report = "".join([f"seed {seed}: {error}\n", *(f"  {it}\n" for it in played)])
                print(re.sub(r"\.{10,}", "...", report), flush=True)
                return None
    return deliveries


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--first", type=int, default=0, help="first seed")
    parser.add_argument("--count", type=int, default=2000, help="number of histories")
    parser.add_argument("--seconds", type=float, default=float("inf"), help="time after which no history begins")
    parser.add_argument("--jobs", type=int, default=4, help="number of histories that run at the same time")
    parser.add_argument("server", nargs="+", help="the server and its arguments")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        ports = stack.enter_context(run_mosquitto(folder)), stack.enter_context(run_server(options.server, folder))
        deadline = time.monotonic() + options.seconds

        def run_share(job: int) -> list[int | None]:
            seeds = range(options.first + job, options.first + options.count, options.jobs)
            return [compare(seed, *ports) for seed in seeds if time.monotonic() < deadline]

        pool = stack.enter_context(ThreadPoolExecutor(options.jobs))
        results = [it for share in pool.map(run_share, range(options.jobs)) for it in share]
    equal = [it for it in results if it is not None]
    print(f"{len(equal)} of {len(results)} histories agree, with {sum(equal)} deliveries")
    sys.exit(not equal or len(equal) < len(results))


if __name__ == "__main__":
    main()
