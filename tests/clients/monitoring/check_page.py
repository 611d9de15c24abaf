"""Checks of the monitoring page in Chromium, which scripts/check-page runs. Each check has its own server."""

import contextlib
import functools
import re
import signal
import sys
import tempfile
import urllib.parse
from collections.abc import Iterator

import members
from browser import TIMEOUT_MS, chromium, watch
from installs import npm_packages
from playwright.sync_api import Browser, Locator, Page, Response, expect
from sample_clients import (
    HOSTILE_NAMES,
    Client,
    Stream,
    Traffic,
    add_stream,
    authorization,
    call,
    flood,
    new_consumer,
    new_stream,
)
from sample_servers import cluster, configured, wait_for
from server_process import Server

# Limit for the files of the page in bytes.
SIZE_MAX = 150_000
# Limit for the time from the first request until the page shows traffic, in seconds.
FIRST_FIGURES_TIME_MAX = 3
# Number of attempts to meet that limit. Other programs can take the CPU from the browser.
LOADS_MAX = 10
# Length in bytes at which the server cuts the texts of clients in /statez.
TEXT_BYTES_MAX = 256
# Widths and heights of windows.
DESKTOP, PHONE, WALL = (1440, 900), (360, 740), (3840, 2160)
# Configuration with which a client that does not read stays connected until 32 MB are pending.
PATIENT = "max_pending: 32MB, write_deadline: 10m\n"

# Waits for a rate above 0 in the first chart, and returns the seconds since the browser has asked for the page.
TIME_OF_FIRST_TRAFFIC = f"""async () => {{
    const hasTraffic = () => /[1-9]/.test(document.querySelector(".chart dd")?.textContent);
    while (!hasTraffic() && performance.now() < {TIMEOUT_MS}) await new Promise((go) => setTimeout(go, 20));
    return performance.now() / 1000;
}}"""

# Expressions for the modules without elements, and their values.
MODULE_CASES = {
    "[0, 0.2, 999.4, 999.5, 9995, 12345, 99950, 999500].map(format.count)": (
        ["0", "< 1", "999", "1.00 k", "10.0 k", "12.3 k", "100 k", "1.00 M"]
    ),
    "[0, 999, 1000, 1536, 2 ** 30].map(format.bytes)": ["0 B", "999 B", "0.98 KiB", "1.50 KiB", "1.00 GiB"],
    "[-5, 59999, 60000, 3900e3, 90000e3].map(format.duration)": ["0s", "59s", "1m 00s", "1h 05m", "1d 01h"],
    "['::1', '[::1]', 'a'].map((host) => format.address(host, 1))": ["[::1]:1", "[::1]:1", "a:1"],
    "[1, 10, 11, 450, 8001].map((max) => chart.axisEnd(max, false))": [1, 10, 20, 600, 10000],
    "[1024, 1025, 900 * 1024, 1020 * 1024].map((max) => chart.axisEnd(max, true))": [1024, 2048, 2**20, 2**20],
    "[2, null, 10].sort(table.by((n) => n, true))": [10, 2, None],
    "['a10', null, 'a9'].sort(table.by((text) => text))": ["a9", "a10", None],
    "history.extended(undefined, { time: [], a: [] })": {"time": [], "a": []},
    "history.extended({ time: [0, 1e3], a: [1, 2] }, { time: [6e5], a: [3] })": {"time": [1e3, 6e5], "a": [2, 3]},
}


@contextlib.contextmanager
def opened(
    browser: Browser, server: Server, path: str = "/", login: str = "", *, has_outage: bool = False
) -> Iterator[Page]:
    """Opens the page. After the block, it must have made no foreign request and have had no error.

    With `has_outage`, requests may fail. Chromium itself reports each of them as an error.
    """
    origin = f"127.0.0.1:{server.http_port}"
    with browser.new_context(viewport={"width": DESKTOP[0], "height": DESKTOP[1]}) as context:
        page = context.new_page()
        errors = watch(page)
        page.on("dialog", lambda dialog: errors.append(f"a script has opened a dialog: {dialog.message}"))
        urls: list[str] = []
        page.on("request", lambda request: urls.append(request.url))
        page.goto(f"http://{login}{origin}{path}")
        expect(page.locator("#facts")).to_contain_text("gnatsd")
        yield page
        errors = [error for error in errors if not (has_outage and error.startswith("Failed to load resource"))]
        assert not errors, errors
        foreign = [url for url in urls if not url.replace(login, "").startswith(f"http://{origin}{path}")]
        assert not foreign, foreign


def rows(page: Page, table: str) -> Locator:
    """Returns the rows of the table in the section with the id `table`."""
    return page.locator(f"#{table} tbody tr")


def titles(page: Page, table: str) -> Locator:
    """Returns the names in the first column of a table."""
    return rows(page, table).locator(".title")


def rate_in(page: Page) -> Locator:
    """Returns the figure for the received messages per second."""
    return page.locator(".chart", has_text="Messages per second").locator("dd").first


def assert_accessible(page: Page) -> None:
    """Runs axe-core in light colours on a desktop, and in dark colours on a phone."""
    if not page.evaluate("'axe' in window"):
        page.evaluate((npm_packages("page", "axe-core@4.14.1") / "axe-core/axe.min.js").read_text(encoding="utf-8"))
    for is_dark, (width, height) in [(True, PHONE), (False, DESKTOP)]:
        page.emulate_media(color_scheme="dark" if is_dark else "light")
        page.set_viewport_size({"width": width, "height": height})
        # Without `preload`, axe-core fetches no style sheets, which is all that it would request.
        found = page.evaluate("axe.run({ preload: false, resultTypes: ['violations'] }).then((r) => r.violations)")
        assert not found, [(rule["id"], [node["html"] for node in rule["nodes"]][:3]) for rule in found]


def assert_fits(page: Page) -> None:
    """Expects that the page is never wider than its window, and that the rows of a table have one height."""
    for width, height in [PHONE, WALL, DESKTOP]:
        page.set_viewport_size({"width": width, "height": height})
        is_narrow = "document.documentElement.scrollWidth <= innerWidth"
        wait_for(f"a page that fits {width} pixels", lambda: page.evaluate(is_narrow))  # noqa: B023 (called at once)
        heights = rows(page, "connections").evaluate_all("(rows) => rows.map((row) => row.offsetHeight)")
        assert max(heights) - min(heights) <= 1, heights


def is_shown_as(name: str, text: str) -> bool:
    """Returns whether `text` is what a table must show for the name of a client."""
    if len(name.encode()) > TEXT_BYTES_MAX:
        return text.endswith("…") and len(text) > TEXT_BYTES_MAX // 4 and name.startswith(text[:-1])
    return text == (escaped(name) if name.strip() else f'"{name}"')


def has_search(answer: Response, text: str) -> bool:
    """Returns whether the page has asked for `answer` in order to search for `text`."""
    return urllib.parse.parse_qs(urllib.parse.urlsplit(answer.url).query).get("search") == [text]


def escaped(name: str) -> str:
    """Returns a name with escapes for the control characters in HOSTILE_NAMES."""
    return re.sub("[\0-\x1f\x7f\u2028\u202e\u2066]", lambda found: f"\\u{ord(found[0]):04x}", name)


def empty_server_explains_how_to_connect(browser: Browser, program: str) -> None:
    with configured(program) as server, opened(browser, server) as page:
        expect(page.locator("#state")).to_have_text("Healthy")
        expect(page.locator("#welcome pre")).to_contain_text(f"nats -s {server.url} sub")
        expect(page.locator("#subjects")).to_contain_text("sample_subjects")
        expect(page.locator("#accounts")).to_be_hidden()
        assert_accessible(page)
        for link in page.locator("footer a").all():
            assert page.request.get(link.evaluate("(link) => link.href")).ok, link.inner_text()
        with Client(server, "first"):
            expect(page.locator("#welcome")).to_be_hidden()


def files_are_small_and_modules_compute(browser: Browser, program: str) -> None:
    with configured(program) as server, opened(browser, server) as page:
        urls: set[str] = set()
        page.on("request", lambda request: urls.add(request.url))
        page.reload()
        # The files are fetched again, because Chromium does not keep the body of every answer.
        size = sum(len(page.request.get(url).body()) for url in list(urls) if "statez" not in url)
        assert 50_000 < size <= SIZE_MAX, size
        print(f"    the page has {size} bytes")
        names = ["format", "chart", "table", "history"]
        imports = "".join(f"const {name} = await import('./page/{name}.js');" for name in names)
        for expression, value in MODULE_CASES.items():
            result = page.evaluate(f"async () => {{ {imports} return {expression}; }}")
            assert result == value, f"{expression} is {result}"


def traffic_appears_soon_and_can_be_sorted_and_paused(browser: Browser, program: str) -> None:
    with configured(program, f"sample_subjects: true\n{authorization(['shop', 'audit'])}") as server:
        much, little = Client(server, "much", "shop"), Client(server, "little", "shop")
        streams = [Stream(much, "orders", 5000), Stream(little, "x", 50)]
        with Traffic(streams, [Client(server, "archive", "audit").subscribe("x")]), opened(browser, server) as page:
            times = [page.evaluate(TIME_OF_FIRST_TRAFFIC)]
            while times[-1] > FIRST_FIGURES_TIME_MAX:
                assert len(times) < LOADS_MAX, times
                page.reload()
                times.append(page.evaluate(TIME_OF_FIRST_TRAFFIC))
            print(f"    traffic appears after {times[-1]:.1f} s, in attempt {len(times)}")
            expect(titles(page, "subjects").first).to_have_text("orders")
            expect(titles(page, "users")).to_have_text(["shop", "audit"])
            expect(titles(page, "connections").first).to_have_text("much")
            expect(rows(page, "shards")).to_have_count(2)
            for order in [["archive", "little", "much"], ["much", "little", "archive"]]:
                page.locator("#connections").get_by_role("button", name="Client", exact=True).click()
                expect(titles(page, "connections")).to_have_text(order)
            page.get_by_role("button", name="Pause").click()
            expect(page.locator("#state")).to_have_text("Paused")
            plot = page.locator(".chart .u-over").first
            plot.hover(position={"x": plot.evaluate("(plot) => plot.clientWidth") - 2, "y": 10})
            expect(page.locator(".chart .head p")).to_have_text([re.compile(r"at \d\d:\d\d:\d\d")] * 6)
            page.get_by_role("button", name="Resume").click()
            expect(page.locator("#state")).to_have_text("Healthy")
            titles(page, "users").get_by_text("audit").click()
            expect(titles(page, "connections")).to_have_text(["archive"])


def slow_consumer_is_marked(browser: Browser, program: str) -> None:
    with (
        configured(program, PATIENT) as server,
        Client(server, "idle"),
        Client(server, "stuck").subscribe("bulk"),
        opened(browser, server) as page,
    ):
        flood(server, "bulk", 24)
        expect(page.locator("#connections .marked .title")).to_have_text(["stuck"])
        expect(rows(page, "connections").first.locator(".badge")).to_have_text("slow")
        expect(page.locator("#causes")).to_contain_text("stuck")
        flood(server, "bulk", 48)
        expect(page.locator("#closed .marked")).to_contain_text(re.compile("stuck.*Slow Consumer"))
        expect(page.locator("#state")).to_have_text("Degraded")
        assert_accessible(page)
        titles(page, "closed").first.click()
        expect(page.locator("#detail-note")).to_have_text("Closed: Slow Consumer (Pending Bytes)")


def keyboard_finds_a_connection_by_name(browser: Browser, program: str) -> None:
    with configured(program) as server, contextlib.ExitStack() as stack:
        clients = [stack.enter_context(Client(server, f"worker-{number}.")) for number in range(300)]
        page = stack.enter_context(opened(browser, server))
        expect(page.locator("#connections .head")).to_contain_text("300 open")
        # Only the search of the server can find a connection that the page does not list.
        page.locator("#connections .more").click()
        listed = titles(page, "connections").all_text_contents()
        number = next(number for number in range(150, 300) if f"worker-{number}." not in listed)
        clients[number].subscribe("orders.>")
        page.keyboard.type(f"/WORKER-{number}.")
        found = titles(page, "connections")
        expect(found).to_have_text([f"worker-{number}."])
        for _ in range(20):
            if not found.evaluate("(button) => button === document.activeElement"):
                page.keyboard.press("Tab")
        page.keyboard.press("Enter")
        expect(page.locator("#detail-facts dd").first).to_have_text(f"worker-{number}.")
        expect(page.locator("#detail-facts div", has_text="Type").locator("dd")).to_have_text("nats")
        expect(titles(page, "detail-subscriptions")).to_have_text(["orders.>"])
        assert_accessible(page)
        page.keyboard.press("Escape")
        expect(found).to_be_focused()
        page.fill("#search", "nobody")
        expect(page.locator("#connections .empty")).to_have_text("Nothing matches the search.")


def hostile_names_stay_text(browser: Browser, program: str) -> None:
    assert len(set(HOSTILE_NAMES)) == 50
    subjects = [name for name in HOSTILE_NAMES if re.fullmatch(r"[^\s\0.*]+", name)]
    text = f"max_control_line: 16384, sample_subjects: true\n{authorization(HOSTILE_NAMES)}"
    with configured(program, text) as server, opened(browser, server) as page:

        def expect_names(table: str, names: list[str]) -> None:
            page.locator(f"#{table} .more").click()
            expect(rows(page, table)).to_have_count(len(names))
            texts = titles(page, table).all_text_contents()
            missing = [name for name in names if not any(is_shown_as(name, text) for text in texts)]
            assert not missing, f"{table} lacks {missing} in {texts}"

        clients = {name: Client(server, name, name) for name in HOSTILE_NAMES}
        streams = [Stream(clients[subject], subject, 1000, size=1) for subject in subjects]
        with Traffic(streams, list(clients.values())):
            for table, names in [("connections", HOSTILE_NAMES), ("users", HOSTILE_NAMES), ("subjects", subjects)]:
                expect_names(table, names)
            assert_fits(page)
            for name in ["a&search=b#c+d", "<i>long</i> " * 200]:
                page.fill("#search", name[:50])
                expect(rows(page, "connections")).to_have_count(1)
                titles(page, "connections").click()
                expect(page.locator("#detail-facts dd").first).to_have_js_property("textContent", name)
                assert page.evaluate("detail.scrollWidth <= detail.clientWidth")
                page.keyboard.press("Escape")
            page.fill("#search", "")
        expect_names("closed", HOSTILE_NAMES)
        tags = page.locator("td *").evaluate_all("(nodes) => nodes.map((node) => node.localName)")
        assert set(tags) == {"div", "span", "button"}, set(tags)
        assert_accessible(page)


def page_survives_a_restart(browser: Browser, program: str) -> None:
    with configured(program) as server, Client(server, "before"), opened(browser, server, has_outage=True) as page:
        titles(page, "connections").click()
        expect(page.locator("#detail-facts")).to_contain_text("before")
        server.keep_ports()
        server.stop()
        expect(page.locator("#state")).to_have_text("Lost")
        expect(page).to_have_title(re.compile("^Lost"))
        server.start()
        with Traffic([Stream(Client(server, "after"), "orders", 1000)], []):
            expect(page.locator("#state")).to_have_text("Healthy")
            expect(page.locator("#detail")).to_be_hidden()
            expect(titles(page, "connections")).to_have_text(["after"])
            expect(rate_in(page)).to_have_text(re.compile("[1-9]"))
        server.stop()
        expect(page.locator("#state")).to_have_text("Lost")
        assert_accessible(page)


def failed_polls_have_their_own_states(browser: Browser, program: str) -> None:
    with configured(program) as server, opened(browser, server, has_outage=True) as page:
        status, body = 200, ""
        page.route("**/statez*", lambda r: r.fulfill(status=status, body=body) if status != 200 else r.continue_())
        for answer, word in [
            ((503, "a part of the server did not answer in time\n"), "Stalled"),
            # A proxy sends this for a server that has ended.
            ((503, "<h1>503 Service Unavailable</h1>"), "Lost"),
            ((200, ""), "Healthy"),
            ((502, ""), "Lost"),
            ((401, ""), "Locked"),
        ]:
            status, body = answer
            expect(page.locator("#state")).to_have_text(word)


def state_names_its_causes(browser: Browser, program: str) -> None:
    text = "lame_duck_duration: 10m, lame_duck_grace_period: 5m"
    with cluster(program, 2, text) as (peer, server), Client(server, "last"), opened(browser, server) as page:
        expect(titles(page, "routes")).to_have_text(["east-1"])
        expect(page.locator("#state")).to_have_text("Healthy")
        address = peer.route_url().removeprefix("nats://")
        peer.stop()
        expect(page.locator("#state")).to_have_text("Degraded")
        expect(page.locator("#causes")).to_contain_text(address)
        expect(page.locator("#routes .marked")).to_contain_text(f"east-1{address}lost")
        expect(page.locator("#routes .head p")).to_have_text("0 up, 1 lost")
        assert_accessible(page)
        server.reload("max_payload: plenty")
        expect(page.locator("#causes")).to_contain_text(re.compile("reload", re.IGNORECASE))
        server.process.send_signal(signal.SIGUSR2)
        expect(page.locator("#state")).to_have_text("Draining")


def other_clusters_are_listed(browser: Browser, program: str) -> None:
    name = "<svg/onload=alert(1)>"
    with configured(program, f'gateway {{ name: "{name}", listen: "127.0.0.1:-1" }}') as west:
        line = re.compile(r"gateways connections on (\S+)\s")
        address = wait_for("the port for gateways", lambda: line.search(west.log()))[1]
        entry = f'{{ name: "{name}", url: "nats://{address}" }}'
        text = f'gateway {{ name: EAST, listen: "127.0.0.1:-1", gateways: [{entry}] }}'
        with configured(program, text) as east, Client(east, "till"), opened(browser, east) as page:
            expect(titles(page, "gateways")).to_have_text([name])
            expect(page.locator("#gateways .head p")).to_have_text("1 up")
            expect(rows(page, "gateways")).to_contain_text(address)
            west.stop()
            expect(page.locator("#state")).to_have_text("Degraded")
            expect(page.locator("#causes")).to_contain_text(name)
            expect(page.locator("#gateways .head p")).to_have_text("0 up, 1 down")
            assert_accessible(page)
            assert_fits(page)


def leaves_and_a_lost_hub_are_listed(browser: Browser, program: str) -> None:
    name = "<svg/onload=alert(1)>"
    with configured(program, 'server_name: hub, leafnodes { listen: "127.0.0.1:-1" }') as hub:
        address = wait_for("the port for leaves", lambda: re.search(r"leafnode connections on (\S+)\s", hub.log()))[1]
        text = f'server_name: "{name}", leafnodes {{ remotes: [{{ url: "nats://{address}" }}] }}'
        with configured(program, text) as edge:
            with opened(browser, hub) as page:
                expect(titles(page, "leaves")).to_have_text([name])
                expect(rows(page, "connections")).to_have_count(0)
                page.fill("#search", "nobody")
                expect(rows(page, "leaves")).to_have_count(0)
                page.fill("#search", "onload")
                expect(titles(page, "leaves")).to_have_text([name])
                page.fill("#search", "west")
                with configured(program, text.replace(name, "west")):
                    expect(titles(page, "leaves")).to_have_text(["west"])
                expect(page.locator("#leaves .marked")).to_contain_text("lost")
            with Client(edge, "till"), opened(browser, edge) as page:
                expect(rows(page, "leaves")).to_contain_text(f"hub at {address}")
                expect(page.locator("#state")).to_have_text("Healthy")
                hub.stop()
                expect(page.locator("#state")).to_have_text("Degraded")
                expect(page.locator("#causes")).to_contain_text(address)
                expect(page.locator("#leaves .marked .title")).to_have_text([address])
                expect(page.locator("#leaves .head p")).to_have_text("0 up, 1 down")
                assert_accessible(page)
                assert_fits(page)


def accounts_stay_apart_and_each_text_finds_its_row(browser: Browser, program: str) -> None:
    user = "warehouse-replenishment-service"
    users = {"SHOP": user, "B": "b"}
    blocks = [f"{account} {{ users: [{{ user: {name}, password: secret }}] }}" for account, name in users.items()]
    with configured(program, f"sample_subjects: true, accounts {{ {', '.join(blocks)} }}") as server:
        with Client(server, "", user):
            pass
        much, little = Client(server, "Büro\x1b", user), Client(server, "little", "b")
        streams = [Stream(much, "orders", 1000), Stream(little, "orders", 20)]
        with Traffic(streams, []), opened(browser, server) as page:
            expect(rows(page, "subjects").locator(".texts")).to_have_text(["ordersSHOP", "ordersB"])
            expect(titles(page, "accounts")).to_have_text(["SHOP", "B"])
            cut = "(all) => all.filter((node) => node.scrollWidth > node.clientWidth).map((node) => node.textContent)"
            assert not (texts := page.locator(".texts > *").evaluate_all(cut)), texts
            assert_fits(page)
            for table in ["connections", "closed"]:
                page.fill("#search", "")
                expect(rows(page, "connections")).to_have_count(2)
                parts = rows(page, table).first.locator(".texts > *").all_text_contents()
                for text in filter(None, parts):
                    with page.expect_response(functools.partial(has_search, text=text)) as answer:
                        page.fill("#search", text)
                    assert parts[2] in [f"#{row['cid']}" for row in answer.value.json()[table]], text
            page.fill("#search", "")
            titles(page, "accounts").get_by_text("SHOP").click()
            expect(titles(page, "connections")).to_have_text(["Büro\\u001b"])


def streams_show_their_size_and_consumers_their_backlog(browser: Browser, program: str) -> None:
    with (
        tempfile.TemporaryDirectory() as store,
        configured(program, f'jetstream {{ store_dir: "{store}" }}') as server,
        Client(server, "watcher"),
        opened(browser, server) as page,
    ):
        expect(page.locator("#streams")).to_contain_text("There is no stream")
        add_stream(server, "<b&lt;", ["four"] * 7)
        expect(titles(page, "streams")).to_have_text(["<b&lt;"])
        expect(rows(page, "streams")).to_contain_text("280 B")
        expect(rows(page, "consumers").locator("td").nth(4)).to_have_text("7")
        assert_accessible(page)
        assert_fits(page)


def trouble_is_found_among_many_streams(browser: Browser, program: str) -> None:
    with (
        tempfile.TemporaryDirectory() as store,
        configured(program, f'jetstream {{ store_dir: "{store}" }}') as server,
    ):
        add_stream(server, "ORDERS", ["four"] * 7)
        call(server, [new_stream(f"IDLE{number}", storage="memory") for number in range(1000, 2100)])
        call(server, [new_stream("SMALL", max_msgs=4), ("SMALL", "x"), new_stream("COPY", mirror={"name": "GONE"})])
        with Client(server, "watcher"), opened(browser, server) as page:
            expect(page.locator("#causes")).to_contain_text(re.compile("COPY cannot copy .*Make its origin available"))
            expect(page.locator("#streams .head")).to_contain_text(re.compile("1,103 streams, 1,000 .* free on"))
            expect(page.locator("#streams .marked .title")).to_have_text(["COPY"])
            expect(rows(page, "streams").filter(has_text="SMALL")).to_contain_text("25 %")
            expect(page.locator("#consumers .marked .badge")).to_have_text(["stuck"])
            assert_accessible(page)
            assert_fits(page)
            page.fill("#search", "idle2099")
            expect(titles(page, "streams")).to_have_text(["IDLE2099"])


def member_shows_the_root_of_a_failure_on_its_first_screen(browser: Browser, program: str) -> None:
    def expect_root(word: str, text: str, command: str) -> None:
        expect(page.locator("#causes .problem a")).to_have_text([text])
        expect(page.locator("#state")).to_have_text(word)
        expect(page.locator("#causes code")).to_contain_text(command)
        page.set_viewport_size({"width": PHONE[0], "height": PHONE[1]})
        expect(page.locator("#causes .remedy")).to_be_in_viewport(ratio=1)
        assert_accessible(page)
        assert_fits(page)

    with tempfile.TemporaryDirectory() as folder, members.cluster([program, "--cores", "1"], folder) as servers:
        own, second, third = servers
        members.api(own, "STREAM.CREATE.JOBS", {"name": "JOBS", "num_replicas": 3})
        members.api(own, "STREAM.CREATE.<b&lt;", {"name": "<b&lt;", "placement": {"tags": ["n1"]}})
        call(own, [new_consumer("JOBS", "worker"), *[("JOBS", "job")] * 7])
        leader = members.leader(own, "STREAM.INFO.JOBS")
        with opened(browser, servers[leader - 1]) as page:
            expect(rows(page, "consumers")).to_contain_text(f"backlog on n{leader}")
            expect(rows(page, "consumers").locator("td").nth(4)).to_have_text("\N{EN DASH}")
        with Client(own, "watcher"), opened(browser, own) as page:
            expect(page.locator(".state #stop")).to_have_text("This member can stop now.")
            expect(titles(page, "streams")).to_have_text(["List of streams (meta group)", "JOBS", "<b&lt;"])
            third.stop()
            expect_root("Degraded", "n2 is down. 1 stream runs on two of three replicas.", "peer-remove n2")
            expect(rows(page, "streams").filter(has_text="JOBS").locator(".absent")).to_have_text("n2 down")
            expect(page.locator("#streams .down")).to_have_count(0)
            second.stop()
            text = "n1 and n2 are down. JOBS has no leader. <b&lt; is offline. No stream can be created or changed."
            expect_root("Unavailable", text, f"gnatsd -c {folder}/n0.conf --rescue n1,n2")
            expect(page.locator("#streams .down")).to_have_count(3)
            page.get_by_text("Details").click()
            expect(page.locator("#causes details")).to_contain_text("needs n1 or n2 to elect a leader")
            second.start()
            third.start()
            expect(page.locator("#state")).to_have_text("Healthy")


def page_works_with_a_base_path_and_a_login(browser: Browser, program: str) -> None:
    text = 'http_base_path: "/bus/east", http_authorization { user: ops, password: secret }'
    with (
        configured(program, text) as server,
        Client(server, "inside"),
        opened(browser, server, "/bus/east", "ops:secret@") as page,
    ):
        titles(page, "connections").click()
        expect(page.locator("#detail-facts")).to_contain_text("inside")


CHECKS = [
    empty_server_explains_how_to_connect,
    files_are_small_and_modules_compute,
    traffic_appears_soon_and_can_be_sorted_and_paused,
    slow_consumer_is_marked,
    keyboard_finds_a_connection_by_name,
    hostile_names_stay_text,
    page_survives_a_restart,
    failed_polls_have_their_own_states,
    state_names_its_causes,
    leaves_and_a_lost_hub_are_listed,
    other_clusters_are_listed,
    accounts_stay_apart_and_each_text_finds_its_row,
    streams_show_their_size_and_consumers_their_backlog,
    trouble_is_found_among_many_streams,
    member_shows_the_root_of_a_failure_on_its_first_screen,
    page_works_with_a_base_path_and_a_login,
]


def main(program: str, word: str = "") -> None:
    """Runs the checks with `word` in their name."""
    checks = [check for check in CHECKS if word in check.__name__] or sys.exit(f"no check has {word} in its name")
    expect.set_options(timeout=TIMEOUT_MS)
    with chromium() as browser:
        for check in checks:
            check(browser, program)
            print(f"ok  {check.__name__.replace('_', ' ')}", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
