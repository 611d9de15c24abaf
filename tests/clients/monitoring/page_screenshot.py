"""Takes the picture of the monitoring page for the README.

  scripts/browser tests/clients/monitoring/page_screenshot.py [--minutes 10] SERVER configs/manual/page.png

The page shows a server with the traffic and the streams of a small shop, and one consumer that is stuck.
"""

import argparse
import contextlib
import tempfile
import time

from browser import chromium
from sample_clients import Client, Stream, Traffic, authorization, call, new_consumer, new_stream
from sample_servers import configured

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
    new_stream("ORDERS", subjects=["orders.*"], max_bytes=1 << 28),
    new_stream("STOCK", subjects=["stock.*"], storage="memory", max_msgs=20_000),
    new_stream("INVOICES", subjects=["invoices.*"], max_bytes=1 << 26),
    new_stream("INVOICES_COPY", mirror={"name": "INVOICES"}),
    new_consumer("ORDERS", "billing", deliver_subject="deliver.billing", ack_policy="none"),
    new_consumer("STOCK", "stock-sync", deliver_subject="deliver.stock", ack_policy="none"),
    new_consumer("INVOICES", "audit-archive"),
]


def main() -> None:
    """Runs the shop for some minutes, and takes the picture."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=10, help="length of the history (default: 10)")
    parser.add_argument("program", metavar="SERVER")
    parser.add_argument("file", metavar="PNG")
    options = parser.parse_args()
    text = f"server_name: shop-1, sample_subjects: true\n{authorization(['shop', 'billing', 'market'])}"
    with contextlib.ExitStack() as stack:
        # The browser starts first, so that its start does not show in the charts.
        page = stack.enter_context(chromium()).new_page(viewport={"width": 1440, "height": 1160})
        store = stack.enter_context(tempfile.TemporaryDirectory())
        text += f'jetstream {{ store_dir: "{store}", max_file: 4GB }}'
        server = stack.enter_context(configured(options.program, text, shards=2))
        call(server, STREAMS, "shop")
        streams = [
            Stream(Client(server, name, user), subject, rate, size) for name, user, subject, rate, size in PUBLISHERS
        ]
        readers = [Client(server, name, user).subscribe(subject) for name, user, subject in SUBSCRIBERS]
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
