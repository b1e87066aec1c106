#!/usr/bin/env python3
"""Checks that `.ci/run` or `tests/long.sh` runs every test and every test script, with a timeout.

Needs cargo-nextest and Python 3.11. `.ci/run runners` calls it.
"""

import json
import re
import subprocess
import sys
import tomllib
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
RUNNERS = [".ci/run", "tests/long.sh"]
SUITES = ".config/nextest.toml"
NOT_A_TEST = re.compile(r"(^|::)(manual|child)_\w+$")
TEST_FUNCTION = re.compile(r"^ *#\[(?:tokio::)?test\b.*?\bfn (\$?\w+)", re.MULTILINE | re.DOTALL)


def output(*command: str) -> str:
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def files(*patterns: str) -> list[str]:
    listed = output("git", "ls-files", "--cached", "--others", "--exclude-standard", *patterns)
    return [path for path in listed.splitlines() if (ROOT / path).is_file()]


def code(path: str) -> str:
    """The text of a file without its comment lines."""
    return re.sub(r"^\s*(#(?!\[)|//).*", "", (ROOT / path).read_text(), flags=re.MULTILINE)


def is_called(script: str, caller: str, text: str) -> bool:
    """Whether `text`, the code of `caller`, names or imports `script`."""
    path = Path(script)
    if caller == "tests/interop/run.sh" and path.match("tests/interop/*/run.sh"):
        return True
    imports = rf"(^from |^import |require\(.\./){path.stem}\b"
    if Path(caller).parent == path.parent and re.search(imports, text, re.MULTILINE):
        return True
    # A name without its directory counts only if the caller is above the script, or names that directory elsewhere.
    is_near = Path(caller).parent in path.parents or path.parent.name in text
    name = rf"(?<![\w-]){re.escape(path.name)}\b"
    return is_near and re.search(name, text) is not None


def reachable(roots: list[str], scripts: list[str]) -> set[str]:
    """The roots, and the scripts that they call directly or indirectly."""
    reached, pending = set(roots), list(roots)
    while pending:
        caller = pending.pop()
        text = code(caller)
        called = [script for script in scripts if script not in reached and is_called(script, caller, text)]
        reached.update(called)
        pending += called
    return reached


def list_tests(suite: str) -> dict[tuple[str, str], dict]:
    """What nextest knows about each test, by executable and name."""
    options = ["--locked", "--cargo-quiet", "--tests", "--run-ignored=all", "--message-format=json"]
    executables = json.loads(output("cargo", "nextest", "list", f"--profile={suite}", *options))["rust-suites"]
    return {(key, name): test for key, it in executables.items() for name, test in it["testcases"].items()}


def check_suites(calls: str, tests: dict[tuple[str, str], dict]) -> Iterator[str]:
    profiles = tomllib.loads((ROOT / SUITES).read_text())["profile"]
    covered = set()
    for suite, profile in profiles.items():
        for settings in [profile, *profile.get("overrides", [])]:
            if "terminate-after" not in settings.get("slow-timeout", profiles["default"].get("slow-timeout", {})):
                yield f"the suite {suite} has no timeout"
        if re.search(rf"--suite={suite}\b", calls):
            covered |= {key for key, test in list_tests(suite).items() if test["filter-match"]["status"] == "matches"}
        elif suite != "default":
            yield f"no runner runs the suite {suite}"
    for (executable, name), test in tests.items():
        if NOT_A_TEST.search(name):
            if not test["ignored"]:
                yield f"{executable} {name}: the prefixes manual_ and child_ are for ignored functions"
        elif (executable, name) not in covered:
            yield f"{executable} {name} is in no suite of {SUITES}"
    for pattern, part in re.findall(r"test\((?:/(.*?)/|(.*?))\)", code(SUITES)):
        if not any(re.search(pattern or re.escape(part), name) for _, name in tests):
            yield f"{SUITES}: {pattern or part} matches no test"


def check_sources(tests: dict[tuple[str, str], dict]) -> Iterator[str]:
    """Finds the tests that nextest cannot list: those behind a `cfg`, or in a file that no module includes."""
    compiled = Counter(name.split("::")[-1] for _, name in tests)
    for path in files("*.rs"):
        # String literals in the tests of tidy contain attributes, followed by an escaped line end.
        for name in TEST_FUNCTION.findall(code(path).replace("#[test]\\n", "")):
            compiled[name] -= 1
            if compiled[name] < 0 and not name.startswith("$"):
                yield f"{path}: {name} is not compiled; a test that needs a feature is ignored without it"


def main() -> None:
    scripts = files("tests/*.sh", "tests/*.py", "tests/*.js", ".ci/*.sh", "console/*.sh")
    called = reachable(RUNNERS + files("tests/it/*.rs", "tests/support/*.rs"), scripts)
    tests = list_tests("default")
    problems = [f"no runner calls {script}" for script in scripts if script not in called]
    problems += check_suites("\n".join(map(code, reachable(RUNNERS, scripts))), tests)
    problems += check_sources(tests)
    if problems:
        sys.exit("\n".join(problems))
    count = sum(not NOT_A_TEST.search(name) for _, name in tests)
    print(f"{count} tests and {len(scripts)} scripts have a runner and a timeout")


if __name__ == "__main__":
    main()
