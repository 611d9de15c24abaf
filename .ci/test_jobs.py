"""Tests that the runner of jobs hides no failure."""

import contextlib
import io
import pathlib
import tempfile
import unittest

from jobs import PLACES, Job, Queue, Runner, with_needs


def run(*jobs: Job) -> tuple[bool, str]:
    """Runs jobs in an empty folder. Returns the result and the output."""
    output = io.StringIO()
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder), contextlib.redirect_stdout(output):
        return Runner(list(jobs), pathlib.Path("logs")).run(), output.getvalue()


class RunnerTest(unittest.TestCase):
    def test_all_failures_are_reported_and_stop_only_their_dependants(self) -> None:
        has_passed, output = run(
            Job("a", Queue.WAITS, "echo the reason\nfalse | cat\ntrue"),
            Job("b", Queue.COMPUTES, "kill -KILL $$"),
            Job("c", Queue.WAITS, "true", needs=("a",)),
            Job("d", Queue.WAITS, "true", places=PLACES, after=("c",)),
        )
        self.assertFalse(has_passed)
        self.assertRegex(output, r"(?s)\nthe reason\n.*\na +FAILED.*\nb +FAILED.*\nc +not run.*\nd +passed")

    def test_job_that_hangs_is_ended_and_its_test_is_named(self) -> None:
        slow = "printf 'test %s has been running for over 60 seconds\\n' slow hung; echo test slow ... ok"
        has_passed, output = run(
            Job("a", Queue.WAITS, f"{slow}\nsleep 600", seconds_max=2),
            Job("b", Queue.WAITS, "true", after=("a",)),
        )
        self.assertFalse(has_passed)
        self.assertRegex(output, r"(?s)\na: the test hung did not end\n.*\nb +passed")
        self.assertNotIn("the test slow", output)

    def test_unknown_need_is_a_failure(self) -> None:
        self.assertFalse(run(Job("a", Queue.WAITS, "true", needs=("typo",)))[0])

    def test_queues_run_side_by_side_and_a_wide_job_runs_alone(self) -> None:
        has_passed, output = run(
            Job("pipe", Queue.WAITS, "mkfifo pipe"),
            Job("read", Queue.WAITS, "timeout 60 cat pipe; touch end", needs=("pipe",), places=PLACES),
            Job("write", Queue.COMPUTES, "timeout 60 tee pipe", needs=("pipe",)),
            Job("later", Queue.WAITS, "test -f end", needs=("pipe",)),
            Job("optional", Queue.WAITS, "false", only_with="missing"),
        )
        self.assertTrue(has_passed, output)

    def test_skipped_checks_are_shown(self) -> None:
        self.assertIn("\na: skipped, because\n", run(Job("a", Queue.WAITS, "echo skipped, because"))[1])

    def test_a_job_brings_all_that_it_needs(self) -> None:
        needs = {"a": (), "b": ("a",), "c": (), "d": ("b",)}
        jobs = [Job(name, Queue.WAITS, "", needs=names) for name, names in needs.items()]
        self.assertEqual([job.name for job in with_needs(jobs, {"d"})], ["a", "b", "d"])


unittest.main()
