"""Runs commands and the shell blocks of the manual, for the tests in this directory."""

import argparse
import os
import subprocess
import sys
import time
import unittest
from collections.abc import Callable
from http.client import HTTPException
from pathlib import Path
from typing import Any

REPOSITORY = Path(__file__).resolve().parents[2]
TIMEOUT_SECONDS = 180

Object = dict[str, Any]


class CommandError(Exception):
    """A command has failed. The message has its output."""


def shell(script: str, stdin: str = "") -> str:
    """Runs `script` in bash until a command fails, and returns its standard output."""
    # `timeout` also ends the children of bash.
    command = ["timeout", str(2 * TIMEOUT_SECONDS), "bash", "-e", "-o", "pipefail", "-c", script]
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise CommandError(f"exit code {done.returncode}\n{script}\n{done.stdout}{done.stderr}")
    return done.stdout


def until[T](what: str, condition: Callable[[], T], interval_seconds: float = 0.5) -> T:
    """Polls until `condition` returns a true value. A failed command or connection counts as false."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    failure = None
    while time.monotonic() < deadline:
        try:
            if value := condition():
                return value
        except (CommandError, HTTPException, OSError) as error:
            failure = error
        time.sleep(interval_seconds)
    raise TimeoutError(f"expected that {what}") from failure


def block(page: str, heading: str, text: str = "", language: str = "sh") -> str:
    """The one code block that contains `text` in the section `heading` of `page`."""
    command = [REPOSITORY / "tests/blocks.sh", REPOSITORY / page, language, heading, text]
    return subprocess.check_output(command, text=True)


class TimedResult(unittest.TextTestResult):
    """Prints the outcome and the duration of each test as soon as it ends."""

    def startTest(self, test: unittest.TestCase) -> None:
        super().startTest(test)
        self.started_at = time.monotonic()

    def stopTest(self, test: unittest.TestCase) -> None:
        super().stopTest(test)
        problems = [text for it, text in self.errors + self.failures if it is test]
        seconds = time.monotonic() - self.started_at
        outcome = "FAILED" if problems else "ok"
        print(f"{outcome:8}{test.id().split('.test_')[-1]} ({seconds:.0f} s)", *problems, flush=True)

    def printErrors(self) -> None:
        """Does nothing, because `stopTest` has printed them."""


def main(*cases: type[unittest.TestCase]) -> None:
    """Runs the tests that the command line selects, in the order of their definition.

    The working directory is in the sandbox, and has a link to `deploy`, so that the manual's paths work.
    """
    parser = argparse.ArgumentParser()
    parser.add_argument("--half", type=int, choices=(0, 1), help="only every second class, beginning with this one")
    parser.add_argument("parts", nargs="*", default=[""], help="only the tests whose names contain one of these")
    arguments = parser.parse_args()
    if arguments.half is not None:
        cases = cases[arguments.half :: 2]
    tests = {it.removeprefix("test_"): case(it) for case in cases for it in vars(case) if it.startswith("test_")}
    for part in arguments.parts:
        if not any(part in name for name in tests):
            sys.exit(f"{part} is in none of these names:\n" + "\n".join(tests))
    selected = [test for name, test in tests.items() if any(part in name for part in arguments.parts)]
    directory = Path(os.environ["QUORATE_SANDBOX"]) / "clone"
    directory.mkdir()
    (directory / "deploy").symlink_to(REPOSITORY / "deploy")
    os.chdir(directory)
    result = unittest.TextTestRunner(resultclass=TimedResult, verbosity=0).run(unittest.TestSuite(selected))
    subprocess.run([REPOSITORY / "tests/report.sh", "ran", str(result.testsRun)], check=True)
    sys.exit(not result.wasSuccessful())
