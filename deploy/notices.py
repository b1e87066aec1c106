#!/usr/bin/env python3
"""Prints the licence notices of all third-party code in quorate and quoratectl, for the platform of this machine.

Texts come from the downloaded crates, which include their C code, and from the Rust toolchain. Equal texts are printed
once. Fails if a component has no text.
"""

import html
import json
import re
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
NOTICE_NAME = re.compile(r"licen[cs]e|copying|copyright|notice|unlicense", re.IGNORECASE)
# Notices that exist only as comments in C files: the crate, the file, and the name of the component.
IN_SOURCES = [
    ("lua-src", "lua-5.1.5/lua.h", "Lua 5.1.5, with changes by the Quorate authors"),
    ("zstd-sys", "zstd/lib/dictBuilder/divsufsort.c", "libdivsufsort, a part of zstd"),
]
# zstd offers the GPL as an alternative to its BSD licence.
NOT_CHOSEN = {("zstd-sys", "zstd/COPYING")}

Crate = dict[str, Any]
# A component and one of its texts.
Notice = tuple[str, str]


def output(*command: str) -> str:
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, encoding="utf-8").stdout


def read(path: Path) -> str:
    return path.read_text(encoding="utf-8", errors="replace")


def crate_notices(crate: Crate, standard_texts: Path) -> Iterator[Notice]:
    directory = Path(crate["manifest_path"]).parent
    title = f"{crate['name']} {crate['version']} ({crate['license']})"
    paths = sorted(path.relative_to(directory) for path in directory.rglob("*") if path.is_file())
    notices = [path for path in paths if any(map(NOTICE_NAME.match, path.parts)) and path.suffix != ".rs"]
    for path in notices:
        if (crate["name"], str(path)) not in NOT_CHOSEN:
            yield f"{title}: {path}", read(directory / path)
    if not notices:
        # Some crates leave the file at the root of their repository, outside the package.
        if "MIT" not in re.split(" OR |/", crate["license"] or ""):
            sys.exit(f"notices: {title} has no licence file")
        authors = ", ".join(crate["authors"]) or f"the authors of {crate['name']}"
        yield title, read(standard_texts / "MIT.txt").replace("<year> <copyright holders>", authors)


def dependency_notices(standard_texts: Path) -> Iterator[Notice]:
    host = output("rustc", "--print=host-tuple").strip()
    metadata = output("cargo", "metadata", "--locked", "--format-version=1", f"--filter-platform={host}")
    crates = [crate for crate in json.loads(metadata)["packages"] if crate["source"]]
    programs = ["--package=quorate", "--package=quoratectl"]
    tree = output("cargo", "tree", "--locked", "--edges=normal,no-proc-macro", "--prefix=none", *programs)
    linked = set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))
    for crate in crates:
        if (crate["name"], crate["version"]) in linked:
            yield from crate_notices(crate, standard_texts)
    for name, path, title in IN_SOURCES:
        (manifest,) = (Path(crate["manifest_path"]) for crate in crates if crate["name"] == name)
        comments = re.findall(r"/\*.*?\*/", read(manifest.parent / path), re.DOTALL)
        (notice,) = (comment for comment in comments if "Permission is hereby granted" in comment)
        yield title, notice


def standard_library_notices(documents: Path) -> Iterator[Notice]:
    title = "The Rust standard library"
    own, *dependencies = read(documents / "COPYRIGHT-library.html").split("<h3>")
    text = html.unescape(re.sub("<[^>]*>", "", own[own.index('<h2 id="short-version"') :]))
    yield title, "\n".join(line.strip() for line in text.splitlines() if line.strip())
    # That page only names these licences. The LLVM exception is that of the compiler's built-in functions.
    for name in ("Apache-2.0", "BSD-2-Clause", "LLVM-exception", "MIT", "Unicode-3.0"):
        yield f"{title}: {name}", read(documents / f"licenses/{name}.txt")
    for section in dependencies:
        name = section.partition("</h3>")[0].split()[-1]
        for notice in re.findall("<pre>(.*?)</pre>", section, re.DOTALL):
            yield f"{title}: {name}", html.unescape(notice)


def main() -> None:
    documents = Path(output("rustc", "--print=sysroot").strip()) / "share/doc/rust"
    if not (documents / "COPYRIGHT-library.html").is_file():
        sys.exit(f"notices: {documents} lacks COPYRIGHT-library.html; use a toolchain of rustup")
    notices = [
        ("The API definitions of etcd, gRPC and Kubernetes, copyright their authors", read(ROOT / "LICENSE")),
        ("The libraries of the web console", read(ROOT / "console/dist/licenses.txt")),
        *dependency_notices(documents / "licenses"),
        *standard_library_notices(documents),
    ]
    by_words: defaultdict[str, list[Notice]] = defaultdict(list)
    for title, text in notices:
        by_words[" ".join(text.split())].append((title, text.strip("\n").rstrip()))
    lines = ["Quorate contains the following third-party code. Each list of components is followed by their notice."]
    for group in by_words.values():
        lines += ["", "=" * 80, *(title for title, _ in group), "-" * 80, group[0][1]]
    sys.stdout.buffer.write("\n".join([*lines, ""]).encode())


if __name__ == "__main__":
    main()
