#!/usr/bin/env bash
# Runs the tests of scripts and their fuzzer with an optimized Lua under ASan and UBSan.
#
#   tests/sanitizers.sh                              the fuzzer runs for a minute
#   QUORATE_FUZZ_SECONDS=600 tests/sanitizers.sh     or longer
#
# Needs GCC with libasan and libubsan. Lua allocates through Rust, which uses malloc in these tests, so ASan knows every
# object. Arguments go to `cargo test`, such as `--no-run`.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

export QUORATE_SANITIZE_LUA=1
export QUORATE_FUZZ_SECONDS=${QUORATE_FUZZ_SECONDS:-60}
# Rust links the ASan runtime after other libraries, but before the C library, which is enough. Lua's errors skip stack
# frames with longjmp, so use after return is not checked. Neither are leaks.
export ASAN_OPTIONS=verify_asan_link_order=0:detect_leaks=0:detect_stack_use_after_return=0
export UBSAN_OPTIONS=print_stacktrace=1

modules=(unsafe_scripts:: hostile:: interpreters:: steps:: undone:: corrected::)
# The slow tests run too, but not the two measurements.
ignored=(--include-ignored --skip a_long_script_takes --skip steps_take_about)
log=$(mktemp)
trap 'rm -f "$log"' EXIT
cargo test --locked -p quorate-redis --test redis "$@" -- "${ignored[@]}" "${modules[@]}" | tee "$log"
# The fuzzer counts as one more test.
tests/report.sh ran "$(awk '/^test result: ok/ { count += $4 } END { print count + 1 }' "$log")"

# After a crash, the last lines have the seed of the script and the report.
status=0
cargo test --locked -p quorate-redis --test redis "$@" -- --nocapture fuzz_scripts:: >"$log" 2>&1 || status=$?
echo "the fuzzer ran $(grep -c '^seed ' "$log") scripts"
grep '^seed ' "$log" | tail -n 1 || true
grep -v '^seed ' "$log"
exit "$status"
