#!/usr/bin/env bash
# Runs the tests of scripts and their fuzzer with an optimized Lua under ASan and UBSan.
#
#   tests/sanitizers.sh                              the fuzzer runs for a minute
#   QUORATE_FUZZ_SECONDS=600 tests/sanitizers.sh     or longer
#
# Needs GCC with libasan and libubsan. Lua allocates through Rust, which uses malloc in these tests, so ASan knows every
# object. Arguments go to `tests/run.sh`, such as `--no-run`.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

export QUORATE_SANITIZE_LUA=1
export QUORATE_FUZZ_SECONDS=${QUORATE_FUZZ_SECONDS:-60}
# Rust links the ASan runtime after other libraries, but before the C library, which is enough. Lua's errors skip stack
# frames with longjmp, so use after return is not checked. Neither are leaks.
export ASAN_OPTIONS=verify_asan_link_order=0:detect_leaks=0:detect_stack_use_after_return=0
export UBSAN_OPTIONS=print_stacktrace=1

# After a crash of the fuzzer, the last lines have the seed of the script and the report.
tests/run.sh --package=quorate-redis --test=redis "$@" \
    unsafe_scripts:: hostile:: interpreters:: steps:: undone:: corrected:: fuzz_scripts::
