"""Usage: scripts/check [NAME...]

Runs all checks that a change must pass, or only the named jobs with those that they need. The jobs install their tools.
Their logs are in target/gate. The job rolling-upgrade runs only if it is named.
"""

import os
import pathlib
import sys

from jobs import PLACES, Job, Queue, Runner, with_needs

WAITS, COMPUTES = Queue.WAITS, Queue.COMPUTES
LOGS = pathlib.Path("target/gate")
SERVER = '"$PWD/target/release/gnatsd"'
# Tests that depend on the tier. The first tier writes this list, see tests/tiers.
TIERED = f'"$PWD/{LOGS}/tiered-tests"'
# Packages outside of the workspace. They share its target folder, and with it some builds.
ASYNC_NATS = "--manifest-path tests/clients/rust/Cargo.toml --target-dir target --locked"
FUZZ = "--manifest-path tests/fuzz/Cargo.toml --target-dir target --locked"
# Command that installs a missing program from Debian. Its arguments are the program, and the package if that differs.
INSTALL = "PYTHONPATH=scripts python3 -B -c 'import installs, sys; installs.debian_program(*sys.argv[1:])'"
# Folder of the suites that judge a server from outside. Their jobs are skipped without it.
SUITES = "../shared"
# Each driver runs once, one of them with a single shard.
BOTH = ("--driver uring --cores 4", "--driver epoll --cores 1")
# The last released commit. Its clusters must be able to upgrade member by member.
RELEASED = "0bec63f5"
# Commands that end a job unless the machine can give a server a network with a filter, and a disk of its own.
NEEDS_ROOT = f"""
    truncate -s 8M {LOGS}/probe.img
    unshare --mount --net --pid --fork --mount-proc sh -ec '
        ip link add type veth; ip link add type bridge; nft add table bridge probe
        mkfs.ext4 -qF {LOGS}/probe.img; mount -o loop {LOGS}/probe.img {LOGS}' ||
        {{ echo "skipped: this needs root, namespaces, nftables and loop devices"; exit 0; }}"""


def second_tier(programs: str, targets: str) -> str:
    """Returns the commands that run the listed tests of some programs again, and check that each of them has run."""
    return f"""
        set +x
        names=$(awk '$1 {programs} {{ print $2 }}' {TIERED} | sort -u)
        output=$(mktemp)
        trap 'rm "$output"' EXIT
        GNATSD_TEST_ALL=rest cargo test --workspace --locked --no-fail-fast {targets} -- --exact $names | tee "$output"
        missing=$(for name in ${{names:?}}; do grep -qF "test $name " "$output" || echo "$name"; done)
        [ -z "$missing" ] || {{ echo "These threads have asked for the tier, but are no tests:" $missing; exit 1; }}"""


def script(name: str, *scripts: str) -> Job:
    """Returns a job that tests the release build with scripts."""
    return Job(name, WAITS, "\n".join(f"scripts/{it} {SERVER}" for it in scripts), needs=("release", "tools"))


def suite(name: str, *runs: str, places: int = 1, before: str = "", server: str = SERVER,
          after: tuple[str, ...] = ()) -> Job:
    """Returns a job that tests the release build from outside. Each run is a program in SUITES with its arguments."""
    programs = [run.split(" ", 1) for run in runs]
    lines = [f"python3 {SUITES}/{program} --server {server} {arguments}" for program, arguments in programs]
    commands = "\n".join(["source target/tools/peers", before, *lines])
    return Job(name, WAITS, commands, ("release", "tools"), places, after=after, only_with=f"{SUITES}/{programs[0][0]}")


def group(name: str) -> Job:
    """Returns a job that runs one group of the scripts in SUITES that reproduce former faults."""
    lines = [f"python3 -B {SUITES}/review/groups.py {name} {SERVER} {extra}" for extra in BOTH]
    return Job(name, WAITS, "\n".join(["source target/tools/peers", *lines]), ("release", "tools"),
               only_with=f"{SUITES}/review/groups.py")


JOBS = [
    Job("format", COMPUTES, """
        cargo fmt --all -- --check
        cargo fmt --manifest-path tests/clients/rust/Cargo.toml -- --check
        cargo fmt --manifest-path tests/fuzz/Cargo.toml -- --check"""),
    Job("release", COMPUTES, "cargo build --release --locked -p gnatsd"),
    # scripts/pages skips the pages that need a missing program, and succeeds. This job therefore installs them all.
    # Jobs that install further Debian packages need this one, because the installer of the peers takes no lock.
    Job("tools", COMPUTES, f"""
        mkdir -p target/tools
        for program in curl jq openssl valgrind chromium haproxy prometheus; do
            {INSTALL} "$program"
        done
        {INSTALL} ip iproute2
        {INSTALL} nft nftables
        {INSTALL} mosquitto_pub mosquitto-clients
        {INSTALL} mkfs.ext4 e2fsprogs
        if [ -x {SUITES}/peers/install ]; then {SUITES}/peers/install; fi >target/tools/peers
        for tool in natscli/nats@v0.5.0 nats-server/v2@v2.15.3; do
            GOBIN="$PWD/target/tools" go install "github.com/nats-io/$tool" || echo "$tool cannot be installed"
        done"""),
    # The release comes first, so that the jobs which test it can wait for their timers during this build.
    Job("tests-build", COMPUTES, "cargo test --workspace --locked --no-run", after=("release",)),
    # This is the command of the README. Its tests put load on the machine, so no other waiting job runs beside it.
    Job("tests", WAITS, f"""
        {INSTALL} openssl
        {INSTALL} faketime
        export GNATSD_TEST_LIST={TIERED}
        rm -f {TIERED}
        cargo test --workspace""", ("tests-build",), PLACES, after=("tools",)),
    Job("combinations", WAITS, second_tier("~ /^(it|process)-/", "--test it --test process"), ("tests",), PLACES),
    Job("many-streams", WAITS,
        f"GNATSD_UNDER_TEST={SERVER} cargo test --workspace --locked --test it -- --ignored thousand_streams",
        ("release", "tests"), PLACES),
    Job("searches", COMPUTES, second_tier("!~ /^(it|process)-/", "--tests"), ("tests",)),
    Job("one-build", COMPUTES, """
        packages=$(cargo tree --workspace --depth 0 --prefix none | cut -d ' ' -f 1)
        for package in $packages; do
            units=$(cargo test --locked --no-run -p "$package" 2>&1)
            if grep Compiling <<<"$units"; then echo "$package is built again: see tests/features"; exit 1; fi
        done""", ("tests",)),
    Job("async-nats-build", COMPUTES, f"cargo test --no-run {ASYNC_NATS}", ("tests",)),
    Job("async-nats", WAITS, f"GNATSD_TEST_ALL=1 cargo test {ASYNC_NATS}", ("async-nats-build",), PLACES),
    # This job judges pauses, so no other waiting job runs beside it.
    Job("failover", WAITS, f"scripts/failover {SERVER}", ("release", "tools", "async-nats-build"), PLACES),
    Job("instructions", COMPUTES, "scripts/instructions", ("release", "tools")),
    Job("loom", COMPUTES, """
        export RUSTFLAGS="--cfg loom" CARGO_PROFILE_RELEASE_LTO=off
        cargo test -p gnatsd-shards --lib --release --locked --target-dir target/loom models"""),
    Job("python", COMPUTES, "scripts/lint-python\npython3 -B .ci/test_jobs.py"),
    # These two hold Cargo's lock on target/debug for minutes, and each `cargo test` needs it to start.
    Job("lints", COMPUTES, f"""
        cargo clippy --workspace --all-targets --all-features --locked -- -D warnings
        scripts/dependencies
        cargo clippy {ASYNC_NATS} --all-targets -- -D warnings
        cargo clippy {FUZZ} -- -D warnings""", after=("async-nats", "many-streams")),
    Job("documentation", COMPUTES, 'RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps --locked --quiet',
        after=("lints",)),
    # Two scenarios are left out, because this server differs from gnatsd 1.2.0 on purpose. It can reload more
    # options (reload/unsupported), and it names the place of a mistake in the file (reload/syntax-error).
    suite("conformance", *(
        f"conformance/conform.py --extra '{extra}' --only '^(?!reload/(unsupported|syntax-error)$)' "
        "--area protocol,limits,auth,config,cli,logging,tls,reload,cluster,monitor"
        for extra in BOTH), places=PLACES),
    # The two longest jobs come early, because the tests can start only when both places are free.
    suite("faults", "scenarios/faults/run.py --seconds 10 --mode kill --mode power-all --mode partition --mode wipe "
          "--mode replicas -- --cores 2", before=NEEDS_ROOT),
    Job("restored-origins", WAITS, f"""
        source target/tools/peers
        export PATH="$PWD/target/tools:$PATH"
        for origin in ${{NATS_DEBIAN:-}} ${{NATS_2_12:-}} nats-server {SERVER}; do
            python3 -B scripts/restored-origins {SERVER} "$origin"
        done""", ("release", "tools")),
    Job("released-volumes", WAITS, f"""
        python3 -B {SUITES}/released/cluster_store.py {SERVER}
        python3 -B {SUITES}/released/devices_store.py {SERVER}""", ("release",),
        only_with=f"{SUITES}/released/devices_store.py"),
    Job("rolling-upgrade", WAITS, f"""
        cargo install --locked --git "file://$PWD" --rev {RELEASED} --root target/{RELEASED} gnatsd
        python3 -B {SUITES}/released/rolling.py "$PWD/target/{RELEASED}/bin/gnatsd" {SERVER}""", ("release",), PLACES,
        only_with=f"{SUITES}/released/rolling.py", only_by_name=True, seconds_max=3600),
    suite("replicas", *(f"scenarios/cluster/run.py --jobs 12 -- {extra}" for extra in BOTH)),
    suite("jetstream", *(f"scenarios/jetstream/run.py --only . --jobs 4 -- {extra}" for extra in BOTH)),
    # crash.py skips the modes that need to mount a disk, if the machine does not allow that.
    suite("crashes", *(f"scenarios/jetstream/crash.py --rounds 6 -- {extra}" for extra in BOTH)),
    # OCSP checks of clients are left out on purpose. `resolver_cache` fails if the answers of both members to its push
    # arrive together, so the job `jwt` tests that resolver.
    Job("parity", WAITS, "source target/tools/peers\n" + "\n".join(
        f"for script in $(ls {SUITES}/review/parity7/*.py | grep -Ev '/(lib|ocsp_peer|resolver_cache).py'); do "
        f'python3 -B "$script" {SERVER} {extra}; done' for extra in BOTH),
        ("release", "tools"), only_with=f"{SUITES}/review/parity7/lib.py"),
    group("walls"),
    group("files"),
    group("restarts"),
    Job("compare-files", WAITS, f"python3 -B tests/clients/configuration/compare.py {SERVER} target/tools/nats-server",
        ("release", "tools")),
    suite("replica-histories", "scenarios/jetstream/histories.py --count 3 -- --cores 2",
          before=f"export AS_ONE_SERVER={SERVER}", server=f"{SUITES}/scenarios/cluster/as_one.py"),
    script("browsers", "check-page", "websocket-browser"),
    # The pages need the newest nats-server, and not that of Debian.
    Job("pages", WAITS, f'PATH="$PWD/target/tools:$PATH" scripts/pages {SERVER}', ("release", "tools")),
    suite("leaves", "scenarios/leafnodes/run.py --jobs 4 -- --cores 4"),
    # That suite has nats-server 2.9 and 2.15 as leaf and as hub. Here 2.12 takes the place of 2.15.
    suite("leaves-2.12", "scenarios/leafnodes/run.py --jobs 4 --only '^(messages|queues)/.*@(leaf|hub)' -- --cores 1",
          before='export NATS_NEWEST="$NATS_2_12"'),
    # Both suites choose their ports from one range before the servers start, so they could take the same one.
    suite("gateways", "scenarios/gateways/run.py --jobs 4 --only '@(both|member)' -- --cores 4",
          "scenarios/gateways/run.py --jobs 4 --only '@both' -- --driver epoll --cores 1",
          after=("leaves", "leaves-2.12")),
    suite("jwt", *(f"scenarios/jwt/run.py --only . --jobs 4 -- {extra}" for extra in BOTH)),
    suite("mqtt", *(f"scenarios/mqtt/run.py --only . --jobs 4 -- {extra}" for extra in BOTH)),
    suite("accounts", "scenarios/accounts/run.py --only . --jobs 4 -- --cores 4",
          "scenarios/accounts/run.py --only ^callout/ --jobs 4 -- --cores 1"),
    suite("websocket", f"scenarios/websocket/run.py -- {BOTH[0]}"),
    suite("histories", *(f"scenarios/jetstream/histories.py --count 15 -- {extra}" for extra in BOTH)),
    # The server does not promise the order in a queue group with a denied member, or the place of a 503 for a
    # request whose responder is denied the subject.
    suite("transcripts", *(
        f"review/transcripts/transcripts.py --cases 150 --without filter-order late-503 -- {extra}" for extra in BOTH)),
    script("interop", "interop"),
    Job("mqtt-clients", WAITS, "\n".join(f"scripts/check-mqtt {SERVER} {extra}" for extra in BOTH),
        ("release", "tools")),
    script("metrics", "check-metrics"),
    script("image", "check-image"),
    script("proxy", "check-proxy"),
]


def main() -> None:
    names = [job.name for job in JOBS]
    wanted = set(sys.argv[1:]) or {job.name for job in JOBS if not job.only_by_name}
    if not wanted <= set(names):
        sys.exit(f"{__doc__}\nThe jobs are: {', '.join(names)}")
    os.chdir(pathlib.Path(__file__).resolve().parent.parent)
    os.environ["CARGO_TERM_COLOR"] = "never"
    os.environ["PATH"] += f":{os.getcwd()}/target/tools"
    sys.exit(0 if Runner(with_needs(JOBS, wanted), LOGS).run() else 1)


main()
