#!/usr/bin/env bash
# Prints code blocks of the manual, for the tests that run them.
#
#   tests/blocks.sh [--steps | --chapter] PAGE LANGUAGE HEADING [TEXT]
#
#   HEADING     selects the section, which ends at the next heading of any level
#   TEXT        selects the one block that contains it. An empty TEXT selects the section's only block
#   --steps     ends each block with the line `@end`, followed by the machines that its fence lists after LANGUAGE.
#               Without TEXT, also prints the `<!-- test: ... -->` comments between the blocks
#   --chapter   like --steps, for a `##` heading and its subsections. A chapter may have no blocks
#
# Prints nothing and fails if no block is selected, or if HEADING or TEXT is ambiguous.
set -euo pipefail

mode=
case ${1:-} in --steps | --chapter) mode=$1 && shift ;; esac
if [ $# -lt 3 ] || [ $# -gt 4 ]; then
    echo "usage: $0 [--steps | --chapter] PAGE LANGUAGE HEADING [TEXT]" >&2
    exit 2
fi

# The arguments go through the environment, because `awk -v` would interpret their backslashes.
export mode page="$1" language="$2" heading="$3" has_text="${4+yes}" text="${4:-}"
awk '
    function fail(problem) {
        print "blocks: " ENVIRON["page"] ", \"" ENVIRON["heading"] "\": " problem | "cat >&2"
        exit 1
    }
    BEGIN {
        has_steps = ENVIRON["mode"] != ""
        is_chapter = ENVIRON["mode"] == "--chapter"
        has_text = ENVIRON["has_text"] != ""
        text = ENVIRON["text"]
    }
    !is_code && /^```/ {
        is_code = 1
        is_selected = is_inside && $1 == "```" ENVIRON["language"]
        machines = substr($0, length($1) + 1)
        code = ""
        next
    }
    is_code && /^```$/ {
        is_code = 0
        if (is_selected && (text == "" || index(code, text))) {
            blocks++
            output = output code (has_steps ? "@end" machines "\n" : "")
        }
        next
    }
    is_code { code = code $0 "\n"; next }
    /^#+ / && (!is_chapter || $1 == "##") {
        is_inside = substr($0, length($1) + 2) == ENVIRON["heading"]
        headings += is_inside
    }
    is_inside && has_steps && !has_text && /^<!-- test: / { output = output $0 "\n" }
    END {
        if (is_code) fail("the page ends inside a block")
        if (headings != 1) fail("expected one such heading, found " (headings + 0))
        wanted = ENVIRON["language"] " block" (text == "" ? "" : " with \"" text "\"")
        if (has_text && blocks != 1) fail("expected one " wanted ", found " (blocks + 0))
        if (!is_chapter && !blocks) fail("there is no " wanted)
        printf "%s", output
    }' <"$page"
