"""Runs named jobs in two queues, with a log for each, and prints their times."""

import dataclasses
import enum
import os
import pathlib
import re
import signal
import subprocess
import time
from collections.abc import Iterator

# Number of jobs that run at the same time in each queue.
PLACES = 2
# Number of lines that are shown from the end of the log of a failed job.
SHOWN_LINES = 150
# Seconds after which a job is ended, so that one which hangs leaves time for the others and for the report.
SECONDS_MAX = 1800
# Line with which Cargo names a test that is slow, or hangs.
SLOW_TEST = re.compile(r"^test (\S+) has been running for over", re.MULTILINE)
# Line with which a check says that this machine cannot run it.
SKIP = re.compile(r"(?i)^(?!\+|test ).*(skipped(,|:| on)|not installed|cannot be installed).*|^skip\b.*", re.MULTILINE)


class Queue(enum.Enum):
    """Queue of a job. Jobs that wait have timeouts, so those that compute get only the CPU time that they leave."""

    WAITS = enum.auto()
    COMPUTES = enum.auto()


@dataclasses.dataclass(frozen=True)
class Job:
    """Commands for bash, which ends at the first one that fails."""

    name: str
    queue: Queue
    commands: str
    # Jobs that must have passed before. They stand earlier in the list.
    needs: tuple[str, ...] = ()
    # Number of places in the queue that the job takes.
    places: int = 1
    # Path without which the job is skipped.
    only_with: str = "."
    # Jobs that must have ended before, if they run at all.
    after: tuple[str, ...] = ()
    # Whether a run of all jobs leaves this one out.
    only_by_name: bool = False
    # Time limit of a job that waits. One that computes has none, because its time depends on the other jobs.
    seconds_max: float = SECONDS_MAX


@dataclasses.dataclass
class Run:
    """Verdict and times of a job, in seconds. The CPU time lacks processes for which no parent has waited."""

    verdict: str
    start: float
    elapsed: float = 0
    cpu: float = 0


def with_needs(jobs: list[Job], names: set[str]) -> list[Job]:
    """Returns the jobs with these names and all that they need, in the order of the list."""
    for job in reversed(jobs):
        if job.name in names:
            names = names | set(job.needs)
    return [job for job in jobs if job.name in names]


def unfinished_tests(log: str) -> list[str]:
    """Returns the slow tests that have no result in a log."""
    return [name for name in SLOW_TEST.findall(log) if f"test {name} ... " not in log]


class Runner:
    """Starts each job as soon as its needs have passed and its queue has room, and prefers earlier ones."""

    def __init__(self, jobs: list[Job], logs: pathlib.Path) -> None:
        self._jobs = jobs
        self._logs = logs
        self._runs: dict[str, Run] = {}
        self._running: dict[int, tuple[Job, subprocess.Popen[bytes]]] = {}
        self._began = time.monotonic()

    def run(self) -> bool:
        """Runs all jobs whose needs pass, and prints the report. Returns whether none has failed."""
        self._logs.mkdir(parents=True, exist_ok=True)
        for number in (signal.SIGHUP, signal.SIGTERM):
            signal.signal(number, signal.default_int_handler)
        try:
            self._start_ready()
            while self._running:
                self._await_one()
                self._start_ready()
        except KeyboardInterrupt:
            for pid in self._running:
                os.killpg(pid, signal.SIGTERM)
            while self._running:
                self._await_one()
        print(*self._report(), sep="\n")
        return all(self._verdict(job.name) in ("passed", "skipped") for job in self._jobs)

    def _now(self) -> float:
        return time.monotonic() - self._began

    def _verdict(self, name: str) -> str:
        return self._runs[name].verdict if name in self._runs else "not run"

    def _is_outstanding(self, name: str) -> bool:
        """Returns whether a job runs, or can still start."""
        verdicts = [self._verdict(job.name) for job in with_needs(self._jobs, {name})]
        return bool(verdicts) and "FAILED" not in verdicts and verdicts[-1] in ("not run", "running")

    def _niceness(self, job: Job) -> int:
        if job.queue is Queue.WAITS:
            return 0
        return 10 if any(job.name in other.needs for other in self._jobs) else 19

    def _log(self, job: Job) -> pathlib.Path:
        return self._logs / f"{job.name}.log"

    def _start_ready(self) -> None:
        free = {queue: PLACES - sum(job.places for job, _ in self._running.values() if job.queue is queue)
                for queue in Queue}
        for job in self._jobs:
            if job.name in self._runs or any(self._verdict(name) != "passed" for name in job.needs):
                continue
            if any(map(self._is_outstanding, job.after)):
                continue
            if not os.path.exists(job.only_with):
                self._runs[job.name] = Run("skipped", self._now())
                continue
            # A job that does not fit keeps later ones from taking its places.
            free[job.queue] -= job.places
            if free[job.queue] >= 0:
                self._start(job)

    def _start(self, job: Job) -> None:
        command = ["nice", "-n", str(self._niceness(job)), "bash", "-euxo", "pipefail", "-c", job.commands]
        if job.queue is Queue.WAITS:
            # The signal goes to the whole process group, and so to the servers of the job.
            command = ["timeout", "--verbose", "--signal=KILL", str(job.seconds_max), *command]
        with self._log(job).open("wb") as log:
            # In a session of its own, the job would get an equal share of the CPUs despite its niceness.
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, process_group=0)
        self._running[process.pid] = job, process
        self._runs[job.name] = Run("running", self._now())
        print(f"{self._now():5.0f} s  {job.name} started: {self._log(job)}", flush=True)

    def _await_one(self) -> None:
        pid, status, usage = os.wait4(-1, 0)
        # The first process of a container also gets the orphans of others.
        if pid not in self._running:
            return
        job, process = self._running.pop(pid)
        process.returncode = os.waitstatus_to_exitcode(status)
        run = self._runs[job.name]
        run.verdict = "FAILED" if process.returncode else "passed"
        run.elapsed = self._now() - run.start
        run.cpu = usage.ru_utime + usage.ru_stime
        print(f"{self._now():5.0f} s  {job.name} {run.verdict}", flush=True)

    def _report(self) -> Iterator[str]:
        for job in self._jobs:
            if self._verdict(job.name) == "FAILED":
                yield f"\n=== end of {self._log(job)}"
                log = self._log(job).read_text(errors="replace")
                yield from log.splitlines()[-SHOWN_LINES:]
                yield from (f"{job.name}: the test {name} did not end" for name in unfinished_tests(log))
            elif self._verdict(job.name) == "passed":
                yield from (f"{job.name}: {it[0]}" for it in SKIP.finditer(self._log(job).read_text(errors="replace")))
        yield f"\n{'job':18} {'verdict':8} {'start s':>8} {'elapsed s':>10} {'CPU s':>6}"
        for job in self._jobs:
            run = self._runs.get(job.name)
            times = f" {run.start:8.0f} {run.elapsed:10.0f} {run.cpu:6.0f}" if run else ""
            yield f"{job.name:18} {self._verdict(job.name):8}{times}"
        yield f"{'all':36} {self._now():10.0f} {sum(run.cpu for run in self._runs.values()):6.0f}"
