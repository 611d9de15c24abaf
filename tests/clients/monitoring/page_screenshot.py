"""Takes the picture of the monitoring page for the README.

  scripts/browser tests/clients/monitoring/page_screenshot.py [--minutes 10] SERVER configs/manual/page.png

The page shows one of three members with the traffic and the replicated streams of a small shop, and one consumer that
is stuck.
"""

import argparse
import contextlib
import itertools
import tempfile
import time

from browser import chromium
from members import api, free_port, wait_for_health
from sample_clients import Client, Stream, Traffic, authorization, call, new_consumer, new_stream
from sample_servers import ConfiguredServer, configured

# Publishers: name, user, subject, messages per second, and bytes per message.
PUBLISHERS = [
    ("price-feed", "market", "prices.eu", 900, 60),
    ("checkout-api", "shop", "orders.new", 260, 420),
    ("storefront", "shop", "clicks.web", 520, 180),
    ("warehouse", "shop", "stock.level", 150, 90),
    ("payments", "billing", "invoices.paid", 40, 900),
]
# Subscribers: name, user, and subject.
SUBSCRIBERS = [
    ("search-indexer", "shop", "prices.*"),
    ("recommender", "market", "clicks.*"),
    ("invoicing", "billing", "orders.*"),
    ("fraud-check", "billing", "orders.*"),
    ("storefront-cache", "shop", "stock.*"),
    ("mailer", "billing", "invoices.*"),
    ("packing", "shop", "orders.*"),
    ("analytics", "market", "clicks.*"),
    # These receive the messages of the consumers below.
    ("billing-worker", "billing", "deliver.billing"),
    ("stock-sync", "shop", "deliver.stock"),
]
# Requests that create the streams and their consumers. Nobody reads from the last consumer.
STREAMS = [
    new_stream("ORDERS", subjects=["orders.*"], max_bytes=1 << 28, num_replicas=3),
    new_stream("STOCK", subjects=["stock.*"], max_msgs=20_000, num_replicas=3),
    new_stream("INVOICES", subjects=["invoices.*"], max_bytes=1 << 26, num_replicas=3),
    new_stream("ARCHIVE", mirror={"name": "INVOICES"}, num_replicas=3),
    new_consumer("ORDERS", "billing", deliver_subject="deliver.billing", ack_policy="none"),
    new_consumer("STOCK", "stock-sync", deliver_subject="deliver.stock", ack_policy="none"),
    new_consumer("INVOICES", "audit-archive"),
]
# The leader of each stream. The picture is of the first member, and only a leader knows which consumers are stuck.
LEADERS = {"ORDERS": "shop-1", "STOCK": "shop-2", "INVOICES": "shop-1", "ARCHIVE": "shop-3"}


def start_members(stack: contextlib.ExitStack, program: str) -> list[ConfiguredServer]:
    """Starts the members shop-1 to shop-3, and waits until they are healthy."""
    addresses = [f"127.0.0.1:{free_port()}" for _ in range(3)]
    routes = ", ".join(f'"nats://{address}"' for address in addresses)
    servers = []
    for number, address in enumerate(addresses, 1):
        store = stack.enter_context(tempfile.TemporaryDirectory())
        text = f"server_name: shop-{number}, sample_subjects: true, no_auth_user: shop\n"
        text += authorization(["shop", "billing", "market"])
        text += f'jetstream {{ store_dir: "{store}", max_file: 4GB }}\n'
        text += f'cluster {{ name: shop, listen: "{address}", routes: [{routes}] }}'
        servers.append(stack.enter_context(configured(program, text, shards=2)))
    wait_for_health(list(servers))
    return servers


def move_leader(server: ConfiguredServer, stream: str, member: str) -> None:
    """Makes `member` the leader of `stream`."""
    while api(server, f"STREAM.INFO.{stream}")["cluster"].get("leader") != member:
        api(server, f"STREAM.LEADER.STEPDOWN.{stream}", {"placement": {"preferred": member}}, until=lambda _: True)
        time.sleep(1)


def main() -> None:
    """Runs the shop for some minutes, and takes the picture."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=10, help="length of the history (default: 10)")
    parser.add_argument("program", metavar="SERVER")
    parser.add_argument("file", metavar="PNG")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        # The browser starts first, so that its start does not show in the charts.
        page = stack.enter_context(chromium()).new_page(viewport={"width": 1440, "height": 942})
        servers = start_members(stack, options.program)
        server = servers[0]
        call(server, STREAMS, "shop")
        for stream, member in LEADERS.items():
            move_leader(server, stream, member)
        streams = [
            Stream(Client(server, name, user), subject, rate, size) for name, user, subject, rate, size in PUBLISHERS
        ]
        readers = [
            Client(member, name, user).subscribe(subject)
            for member, (name, user, subject) in zip(itertools.cycle(servers), SUBSCRIBERS)
        ]
        stack.enter_context(Traffic(streams, readers))
        page.goto(f"http://127.0.0.1:{server.http_port}/")
        end = time.monotonic() + 60 * options.minutes
        while time.monotonic() < end:
            with Client(server, "cron-job", "shop"):
                time.sleep(2)
        page.locator("#consumers .marked").wait_for()
        page.screenshot(path=options.file)


if __name__ == "__main__":
    main()
