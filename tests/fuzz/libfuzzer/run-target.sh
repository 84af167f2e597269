#!/usr/bin/env bash
# run-target.sh DIRECTORY SECONDS TARGET: fuzzes one target for `mailrook-dev fuzz`, and prints one line.
set -euo pipefail
cd "$1/$3"

mapfile -t options <options
result=ok
# The limits allow for sessions that hash many passwords with instrumented code.
MAILROOK_FUZZ_TARGET=$3 ../fuzzer "${options[@]}" -max_total_time="$2" -timeout=60 -rss_limit_mb=4096 \
    -print_final_stats=1 corpus >log 2>&1 || result="FAILED: see $PWD/log"
runs=$(sed -n 's/^stat::number_of_executed_units: *//p' log)
edges=$(sed -n 's/^#[0-9].* cov: \([0-9]*\) .*/\1/p' log | tail -n 1)
printf '%-20s %10d runs %6d edges  %s\n' "$3" "${runs:-0}" "${edges:-0}" "$result"
[ "$result" = ok ]
