"""Checks /metrics, the Grafana board and the alert rules in configs/ with a real Prometheus.

  scripts/check-metrics SERVER

Prometheus scrapes a loaded cluster of three servers, which require a login. `promtool` must accept
their output, and every query of our board and of the exporter's stock board must return data, with
both prefixes. No alert may be active at first. Then the script causes faults, and expects their alerts.
In a second cluster, it kills one member and partitions the other two. The unchanged rules must fire,
which takes a minute, and must end after the repair.

Debian's package `prometheus` is installed if it is missing. With systemd, that also starts its service.
"""

import argparse
import concurrent.futures
import contextlib
import json
import pathlib
import re
import signal
import string
import subprocess
import tempfile
import time
import urllib.parse
import urllib.request
from collections.abc import Iterator, Sequence
from typing import Any

import members
from installs import debian_program
from sample_clients import HOSTILE_NAMES, Client, Stream, Traffic, add_stream, authorization, call, flood, new_stream
from sample_network import Link
from sample_servers import ConfiguredServer, cluster, configured, wait_for
from server_process import TIMEOUT, Server

CONFIGS = pathlib.Path(__file__).resolve().parents[3] / "configs"
# Series of the board "NATS Servers" of prometheus-nats-exporter, behind PREFIX_varz_.
STOCK_BOARD = [
    *["cpu", "mem", "in_bytes", "in_msgs", "out_bytes", "out_msgs"],
    *["connections", "subscriptions", "slow_consumers"],
]
# Token for the monitoring port.
TOKEN = "scraper"
# `max_connections` of the servers.
CONNECTIONS_MAX = 100
# Users with hostile names. Long names are left out, because labels have a length limit.
HOSTILE_USERS = [name for name in HOSTILE_NAMES if len(name.encode()) < 100]
# Alerts that this script causes in a cluster. A test of the server provokes all causes, and looks for their rules.
ALERTS = [
    *["Down", "RefusedLogins", "MemberMissing", "RouteDown"],
    *["SlowConsumers", "ConnectionLimit", "ReloadFailed", "CertificateExpiring"],
]
# Remark of `promtool` about a name that the exporter has chosen.
EXPORTER_REMARK = "jetstream_stream_mirror_active_duration_ns metric names should not contain abbreviated units"
# Titles of the last two rows of our board. Their queries need a server with streams, and a cluster with replicas.
STREAMS_ROW = "Streams"
REPLICAS_ROW = "Replicas"
# Seconds for which a server or a member must be missing until its alert fires.
ALERT_DELAY = 60

# Opens URLs without the proxy of the environment.
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Prometheus:
    """Client for the HTTP interface of a Prometheus."""

    def __init__(self, address: str) -> None:
        self.address = address

    def get(self, path: str, **parameters: str) -> dict[str, Any]:
        """Returns the data of an answer."""
        url = f"http://{self.address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        with OPENER.open(url, timeout=TIMEOUT) as answer:
            return dict(json.load(answer)["data"])

    def query(self, expression: str) -> list[dict[str, Any]]:
        """Returns the current samples of an expression, without those that are not a number."""
        return [sample for sample in self.get("query", query=expression)["result"] if sample["value"][1] != "NaN"]

    def expect(self, expression: str) -> list[dict[str, Any]]:
        """Waits until an expression has samples, and returns them."""
        return wait_for(f"data of {expression}", lambda: self.query(expression))

    def rules(self) -> list[dict[str, Any]]:
        """Returns the alert rules with their state."""
        return [rule for group in self.get("rules")["groups"] for rule in group["rules"]]

    def expect_firing(self, summaries: set[str]) -> None:
        """Waits until the alerts that fire have exactly these summaries."""

        def firing() -> set[str]:
            alerts = self.get("alerts")["alerts"]
            return {alert["annotations"]["summary"] for alert in alerts if alert["state"] == "firing"}

        with contextlib.suppress(TimeoutError):
            wait_for("the alerts", lambda: firing() == summaries, ALERT_DELAY + TIMEOUT)
        assert firing() == summaries, firing()


@contextlib.contextmanager
def scraping(servers: Sequence[Server], folder: pathlib.Path) -> Iterator[Prometheus]:
    """Runs a Prometheus with configs/prometheus.yml, changed to scrape `servers` each second with the token."""
    text = (CONFIGS / "prometheus.yml").read_text()
    for old, new in {
        '["localhost:8222"]': json.dumps([f"127.0.0.1:{server.http_port}" for server in servers]),
        "15s": "1s",
        "prometheus-alerts.yml": json.dumps(str(CONFIGS / "prometheus-alerts.yml")),
        "#   authorization:": "authorization:",
        "/etc/prometheus/gnatsd-token": "token",
    }.items():
        assert old in text, f"configs/prometheus.yml lacks {old}"
        text = text.replace(old, new)
    (folder / "prometheus.yml").write_text(text)
    (folder / "token").write_text(TOKEN)
    flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.listen-address=127.0.0.1:0"]
    log = folder / "prometheus.log"
    with log.open("w") as file, subprocess.Popen(["prometheus", *flags], cwd=folder, stderr=file) as process:
        try:
            wait_for("Prometheus", lambda: "Server is ready" in log.read_text() or process.poll() is not None)
            assert process.poll() is None, log.read_text()
            found = wait_for("its port", lambda: re.search(r'"Listening on".* address=(\S+)', log.read_text()))
            yield Prometheus(found[1])
        finally:
            process.kill()


def write_certificate(folder: pathlib.Path, days: int) -> str:
    """Writes a self-signed certificate for routes that is valid for `days`. Returns the block `tls` for it."""
    key, certificate = folder / "key.pem", folder / "cert.pem"
    kind = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", str(days)]
    names = ["-subj", "/CN=route", "-addext", "subjectAltName=IP:127.0.0.1"]
    command = [debian_program("openssl"), "req", "-x509", *kind, *names, "-keyout", str(key), "-out", str(certificate)]
    subprocess.run(command, check=True, capture_output=True)
    return f'tls {{ cert_file: "{certificate}", key_file: "{key}", ca_file: "{certificate}", timeout: {TIMEOUT} }}'


def check_format(servers: list[ConfiguredServer]) -> None:
    """Passes the output of each server to `promtool`."""
    for server in servers:
        url = f"http://127.0.0.1:{server.http_port}/metrics"
        request = urllib.request.Request(url, headers={"Authorization": f"Bearer {TOKEN}"})
        with OPENER.open(request, timeout=TIMEOUT) as page:
            text = page.read()
        done = subprocess.run(["promtool", "check", "metrics"], input=text, capture_output=True, check=False)
        remarks = done.stderr.decode().splitlines()
        assert done.returncode == 0 or remarks == [EXPORTER_REMARK], remarks
    print("ok  promtool accepts /metrics")


def check_boards(prometheus: Prometheus, servers: list[ConfiguredServer], prefix: str) -> None:
    """Expects data for each query of the stock board and of ours."""
    for name in STOCK_BOARD:
        prometheus.expect(f'count({prefix}_varz_{name}{{server_id=~"east-."}}) == {len(servers)}')
    # Only a close that Prometheus has not seen yet has a rate.
    with Client(servers[0], "visitor", "shop"):
        pass
    count = check_panels(prometheus, prefix, None, STREAMS_ROW)
    print(f"ok  {len(STOCK_BOARD)} queries of the stock board and {count} of ours have data with {prefix}_")


def check_panels(prometheus: Prometheus, prefix: str, first_row: str | None, end_row: str | None) -> int:
    """Expects data for each query of our board from `first_row` to before `end_row`. Returns their number."""
    panels = json.loads((CONFIGS / "grafana-board.json").read_text())["panels"]
    rows = {panel["title"]: at for at, panel in enumerate(panels) if panel["type"] == "row"}
    variables = {"prefix": prefix, "server": ".*", "__rate_interval": "5m", "__range": "1h"}
    chosen = panels[rows[first_row] if first_row else None : rows[end_row] if end_row else None]
    targets = [target for panel in chosen for target in panel.get("targets", [])]
    for target in targets:
        samples = prometheus.expect(string.Template(target["expr"]).substitute(variables))
        for label in re.findall(r"{{(\w+)}}", target.get("legendFormat", "")):
            assert all(label in sample["metric"] for sample in samples), f"{target} lacks the label {label}"
    return len(targets)


def check_users(prometheus: Prometheus) -> None:
    """Expects each hostile name unchanged as a label."""
    users = {sample["metric"]["user"] for sample in prometheus.expect("gnatsd_user_connections > 0")}
    assert users >= set(HOSTILE_USERS), f"missing users: {set(HOSTILE_USERS) - users}"
    print(f"ok  {len(HOSTILE_USERS)} hostile user names arrive unchanged")


def check_no_alerts(prometheus: Prometheus) -> None:
    """Expects that each rule has series to look at, and that none is active."""
    for rule in prometheus.rules():
        for name in re.findall(r"gnatsd_\w+(?:{.*?})?", rule["query"]):
            prometheus.expect(name)
    wait_for("quiet rules", lambda: all((r["health"], r["state"]) == ("ok", "inactive") for r in prometheus.rules()))
    print("ok  a healthy cluster causes no alert")


def check_alerts(prometheus: Prometheus, servers: list[ConfiguredServer], folder: pathlib.Path) -> None:
    """Causes a fault for each of the ALERTS, and expects it."""
    first, second, third = servers
    with Client(third, "stuck", "shop").subscribe("bulk"):
        flood(third, "bulk", 32, "shop")
    for _ in range(20):
        with contextlib.suppress(ConnectionError), Client(third, "intruder", "unknown"):
            raise AssertionError("an unknown user has logged in")
    second.reload("max_payload: plenty")
    first.process.send_signal(signal.SIGKILL)
    # A missing member explains the route to it. After a reload has dropped the member, that route is a cause itself.
    prometheus.expect('gnatsd_health_cause{cause="member_missing", server_id="east-3"} == 1')
    write_certificate(folder, days=3)
    third.reload("")
    with contextlib.ExitStack() as stack:
        for _ in range(CONNECTIONS_MAX - 5):
            stack.enter_context(Client(second, "crowd", "shop"))
        for name in ALERTS:
            prometheus.expect(f'ALERTS{{alertname="Gnatsd{name}"}}')
    for alert in prometheus.get("alerts")["alerts"]:
        summary = alert["annotations"]["summary"]
        assert re.search(r"east-\d|127\.0\.0\.1", summary) and "  " not in summary, summary
    print(f"ok  faults cause {len(ALERTS)} alerts, which name their server")


def check_outage(program: str) -> None:
    """Kills one of three members and partitions the others. Expects that the alerts fire, and end after the repair."""
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        links = [stack.enter_context(Link()) for _ in range(3)]
        servers = []
        for number, link in enumerate(links, 1):
            # The first server is the only seed, so no configured route leads to the other two.
            seed = f'routes: ["nats://{links[0].address}"]' if number > 1 else ""
            block = f'cluster {{ name: east, listen: "127.0.0.1:-1", advertise: "{link.address}"\n{seed} }}'
            text = f"server_name: east-{number}, ping_interval: 1s, ping_max: 5\n{block}"
            servers.append(stack.enter_context(configured(program, text, shards=1)))
            link.target = servers[-1].route_port()
        prometheus = stack.enter_context(scraping(servers, folder))
        prometheus.expect("sum(gnatsd_member_up) == 6")
        assert not prometheus.query("ALERTS"), prometheus.query("ALERTS")

        start, third = time.monotonic(), servers[2]
        third.keep_ports()
        third.stop()
        links[0].is_cut = links[1].is_cut = True
        pairs = [(1, 2), (1, 3), (2, 1), (2, 3)]
        summaries = {f"east-{own}: A member of the cluster is missing (east-{other})." for own, other in pairs}
        prometheus.expect_firing({*summaries, f"127.0.0.1:{third.http_port} does not answer."})
        print(f"ok  a dead member and a partition fire 5 alerts after {time.monotonic() - start:.0f} s")

        start = time.monotonic()
        links[0].is_cut = links[1].is_cut = False
        third.start()
        links[2].target = third.route_port()
        prometheus.expect("sum(gnatsd_member_up) == 6")
        wait_for("the end of all alerts", lambda: not prometheus.get("alerts")["alerts"])
        print(f"ok  they end {time.monotonic() - start:.0f} s after the repair")


def check_streams(program: str) -> None:
    """Expects valid series for streams, data in their row of the board, and an alert for a damaged message."""
    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        text = f'jetstream {{ store_dir: "{folder}/store" }}, http_authorization {{ token: {TOKEN} }}'
        with configured(program, text) as server:
            add_stream(server, "ORDERS", ["first", "the second", "third"])
            server.process.terminate()
            server.process.wait(TIMEOUT)
        for file in filter(pathlib.Path.is_file, folder.rglob("*")):
            file.write_bytes(file.read_bytes().replace(b"the second", b"the secund"))
        with configured(program, text) as server, scraping([server], folder) as prometheus:
            call(server, [new_stream("EMPTY"), new_stream("COPY", mirror={"name": "EMPTY"})])
            check_format([server])
            prometheus.expect('jetstream_consumer_num_pending{stream_name="ORDERS"}')
            assert [alert["metric"]["alertname"] for alert in prometheus.expect("ALERTS")] == ["GnatsdMessagesLost"]
            count = check_panels(prometheus, "gnatsd", STREAMS_ROW, REPLICAS_ROW)
            server.reload("metrics_prefix: nats")
            prometheus.expect("nats_stream_total_bytes")
            check_panels(prometheus, "nats", STREAMS_ROW, REPLICAS_ROW)
    print(f"ok  {count} queries for streams have data with both prefixes, and a damaged message causes its alert")


def check_replicas(program: str) -> None:
    """Expects data in the row for replicas of the board, and that the row for streams counts a stream once."""
    with tempfile.TemporaryDirectory() as name, members.cluster([program, "--cores", "1"], name) as servers:
        members.api(servers[0], "STREAM.CREATE.JOBS", {"name": "JOBS", "num_replicas": 3})
        with scraping(servers, pathlib.Path(name)) as prometheus:
            prometheus.expect("sum(gnatsd_jetstream_replica_current) >= 3")
            # The time of a sync needs one between two scrapes.
            call(servers[0], [("JOBS", "job")])
            prometheus.expect('count(jetstream_stream_total_bytes{is_stream_leader="true"}) == 1')
            count = check_panels(prometheus, "gnatsd", REPLICAS_ROW, None)
    print(f"ok  {count} queries for replicas have data")


def main() -> None:
    """Starts the cluster, its clients and Prometheus, and runs the checks."""
    parser = argparse.ArgumentParser(
        "check-metrics", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("program", metavar="SERVER")
    program = parser.parse_args().program
    debian_program("promtool", "prometheus")
    debian_program("prometheus")
    subprocess.run(["promtool", "check", "config", CONFIGS / "prometheus.yml"], check=True, stdout=subprocess.DEVNULL)
    # The short `ping_interval` measures the round trip times of the routes soon.
    text = f"max_connections: {CONNECTIONS_MAX}, max_pending: 4MB, ping_interval: 1s, ping_max: {TIMEOUT}\n"
    text += f"http_authorization {{ token: {TOKEN} }}\n{authorization(['shop', *HOSTILE_USERS])}"
    with concurrent.futures.ThreadPoolExecutor() as threads, contextlib.ExitStack() as stack:
        # This check waits most of the time, so the others run meanwhile.
        outage = threads.submit(check_outage, program)
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        servers = stack.enter_context(cluster(program, 3, text, write_certificate(folder, days=365)))
        readers = [Client(server, "reader", "shop").subscribe("orders") for server in servers]
        readers += [Client(servers[0], "hostile", user) for user in HOSTILE_USERS]
        streams = [Stream(Client(server, "writer", "shop"), "orders", 1000) for server in servers]
        streams += [Stream(streams[0].client, subject, 1) for subject in ["unheard", "forbidden"]]
        stack.enter_context(Traffic(streams, readers))
        prometheus = stack.enter_context(scraping(servers, folder))
        prometheus.expect(f"count(rate(gnatsd_route_out_msgs_total[1m]) > 0) == {3 * 2}")
        check_format(servers)
        check_boards(prometheus, servers, "gnatsd")
        check_users(prometheus)
        check_no_alerts(prometheus)
        for server in servers:
            server.reload("metrics_prefix: nats")
        check_boards(prometheus, servers, "nats")
        for server in servers:
            server.reload("")
        prometheus.expect(f"count(gnatsd_varz_connections) == {len(servers)}")
        check_alerts(prometheus, servers, folder)
        check_streams(program)
        check_replicas(program)
    outage.result()


if __name__ == "__main__":
    main()
