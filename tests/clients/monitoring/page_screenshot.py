"""Takes the picture of the monitoring page for the README.

  scripts/browser tests/clients/monitoring/page_screenshot.py [--minutes 10] SERVER configs/manual/page.png

The page shows a member of a cluster with the traffic of a small shop, and one client that has stopped reading.
"""

import argparse
import contextlib
import time

from browser import chromium
from sample_clients import Client, Stream, Traffic, authorization
from sample_servers import cluster

# Publishers: member of the cluster, name, user, subject, messages per second, and bytes per message.
PUBLISHERS = [
    (0, "price-feed", "market", "prices.eu", 9000, 60),
    (0, "checkout-api", "shop", "orders.new", 2600, 420),
    (0, "storefront", "shop", "clicks.web", 5200, 180),
    (1, "warehouse", "shop", "stock.level", 1500, 90),
    (2, "payments", "billing", "invoices.paid", 400, 900),
]
# Subscribers: member of the cluster, name, user, and subject.
SUBSCRIBERS = [
    (0, "search-indexer", "shop", "prices.*"),
    (0, "recommender", "market", "clicks.*"),
    (0, "invoicing", "billing", "orders.*"),
    (0, "fraud-check", "billing", "orders.*"),
    (0, "storefront-cache", "shop", "stock.*"),
    (0, "mailer", "billing", "invoices.*"),
    (1, "packing", "shop", "orders.*"),
    (2, "analytics", "market", "clicks.*"),
]


def main() -> None:
    """Runs the shop for some minutes, and takes the picture."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=10, help="length of the history (default: 10)")
    parser.add_argument("program", metavar="SERVER")
    parser.add_argument("file", metavar="PNG")
    options = parser.parse_args()
    text = f"sample_subjects: true, write_deadline: 1h\n{authorization(['shop', 'billing', 'market'])}"
    with contextlib.ExitStack() as stack:
        # The browser starts first, so that its start does not show in the charts.
        page = stack.enter_context(chromium()).new_page(viewport={"width": 1440, "height": 950})
        servers = stack.enter_context(cluster(options.program, 3, text, shards=4))
        streams = [
            Stream(Client(servers[at], name, user), subject, rate, size)
            for at, name, user, subject, rate, size in PUBLISHERS
        ]
        readers = [Client(servers[at], name, user).subscribe(subject) for at, name, user, subject in SUBSCRIBERS]
        stack.enter_context(Traffic(streams, readers))
        page.goto(f"http://127.0.0.1:{servers[0].http_port}/")
        end = time.monotonic() + 60 * options.minutes
        while time.monotonic() < end:
            with Client(servers[0], "cron-job", "shop"):
                time.sleep(2)
        stack.enter_context(Client(servers[0], "audit-archive", "billing")).subscribe("orders.*")
        page.locator("#connections .marked").wait_for()
        page.screenshot(path=options.file)


if __name__ == "__main__":
    main()
