"""Formats results as Markdown and JSON, and writes them into docs/benchmarks.md."""

import json
import os
import platform
import re
import subprocess

REPOSITORY = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
PAGE = os.path.join(REPOSITORY, "docs", "benchmarks.md")


def markdown(columns, rows):
    """Formats a table. The first column is text, the others are numbers."""
    lines = ["| " + " | ".join(columns) + " |",
             "|" + "|".join(["---"] + ["---:"] * (len(columns) - 1)) + "|"]
    lines += ["| " + " | ".join(cell(value) for value in row) + " |" for row in rows]
    return "\n".join(lines)


def cell(value):
    """Formats a number with about three digits, or a dash if there is none."""
    if value is None:
        return "–"
    if not isinstance(value, float):
        return str(value)
    if abs(value) >= 1000:
        return f"{value:,.0f}".replace(",", " ")
    return f"{value:.0f}" if abs(value) >= 100 else f"{value:.1f}" if abs(value) >= 10 \
        else f"{value:.2f}"


def pair(ours: float | None, theirs: float | None) -> str:
    """Formats a figure of both servers, and their ratio."""
    both = f"{cell(ours)} / {cell(theirs)}"
    return f"{both} ({ours / theirs:.2f})" if ours is not None and theirs else both


def count(number: int, noun: str) -> str:
    """Formats a number of things, as "one run" or "3 runs"."""
    return f"one {noun}" if number == 1 else f"{number} {noun}s"


def medians(pairs: int) -> str:
    """Says how many pairs of runs a figure comes from."""
    return "one pair of runs" if pairs == 1 else f"medians of {pairs} pairs"


def release(program: str) -> str | None:
    """The release of a Quorate server, or None for another server."""
    version = subprocess.run([program, "--version"], capture_output=True, text=True, check=True).stdout
    found = re.search(r"^Quorate Version: (.+)$", version, re.MULTILINE)
    return found[1] if found else None


def build(program: str, name: str | None) -> str:
    """Names the release and the build of a server. Without a `name`, its directory gives it, as in target/release."""
    name = name or os.path.basename(os.path.dirname(os.path.realpath(program)))
    return f"Quorate {release(program)}, build `{name}`" if release(program) else os.path.basename(program)


def machine() -> str:
    """Describes cores, processor and memory."""
    with open("/proc/meminfo", encoding="utf-8") as meminfo, open("/proc/cpuinfo", encoding="utf-8") as cpuinfo:
        memory = int(meminfo.readline().split()[1]) / (1 << 20)
        model = re.search(r"^model name\s*: (.+)$", cpuinfo.read(), re.MULTILINE)
    return f"{os.cpu_count()} cores of {model[1] if model else platform.machine()}, {memory:.0f} GiB"


def publish(name, caption, text, data, options, path=PAGE):
    """Prints the table and the JSON. With --write it also replaces the table in the documentation."""
    block = f"{caption}\n\n{text}"
    print(block + "\n", flush=True)
    line = json.dumps({"table": name, "caption": caption, **data})
    if options.json:
        with open(options.json, "w", encoding="utf-8") as file:
            file.write(line + "\n")
    else:
        print(line, flush=True)
    if options.write:
        write(options.table or name, block, path)


def write(name, block, path=PAGE):
    """Replaces the text between `<!-- table:NAME -->` and `<!-- /table:NAME -->`."""
    begin, end = f"<!-- table:{name} -->", f"<!-- /table:{name} -->"
    with open(path, encoding="utf-8") as file:
        text = file.read()
    pattern = re.escape(begin) + ".*?" + re.escape(end)
    text, found = re.subn(pattern, lambda _: f"{begin}\n{block}\n{end}", text, flags=re.DOTALL)
    if found != 1:
        raise RuntimeError(f"{path} has {found} places for the table {name}, want one")
    with open(path, "w", encoding="utf-8") as file:
        file.write(text)
