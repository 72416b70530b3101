#!/usr/bin/env bash
# Save one file of each kind that users store, written by this version, for the upgrade tests of later versions.
# LOCKDOCTOR is the program (default: the one in .venv). Run this before tagging a release that changes a format.
set -euo pipefail
cd "$(dirname "$0")/.."

lockdoctor=${LOCKDOCTOR:-.venv/bin/lockdoctor}
folder=tests/project/release/files/$($lockdoctor --version | cut -d ' ' -f 2)
mkdir -p "$folder"
export LOCKDOCTOR_HISTORY=$folder/history.sqlite3 LOCKDOCTOR_JOURNAL=$folder/journal.jsonl
rm -f "$folder"/*

printed=$(mktemp)
$lockdoctor demo --keep >"$printed" 2>&1 &
demo=$!
trap 'kill -INT $demo; wait $demo; rm "$printed"' EXIT
until grep -q 'until Ctrl-C' "$printed"; do sleep 1; done
ETCDCTL_ENDPOINTS=$(grep -m 1 -o '127\.0\.0\.1:[0-9]*' "$printed")
export ETCDCTL_ENDPOINTS

$lockdoctor scan --prefix /my-lock/ --max-hold 5s || [ $? = 1 ]
$lockdoctor check --prefix /my-lock/ --max-hold 5s || [ $? -le 2 ]
$lockdoctor revoke --prefix /my-lock/ --max-hold 5s --no-history --plan "$folder/plan.json"
$lockdoctor revoke --prefix /my-lock/ --max-hold 5s --how quarantine --yes
$lockdoctor revoke --undo "$($lockdoctor journal list | grep -m 1 -oE '\b[0-9a-f]{12}\b')" --yes || [ $? = 1 ]
sed -i 's/"host":"[^"]*"/"host":"example"/' "$LOCKDOCTOR_JOURNAL"
# A command that only reads the history leaves SQLite's empty log behind.
[ ! -s "$LOCKDOCTOR_HISTORY-wal" ]
rm -f "$LOCKDOCTOR_HISTORY"-{wal,shm}

cp docs/operating/lockdoctor.toml "$folder"
# Every baseline is of the same program, at the same path.
program=$(realpath -s "$(command -v "$lockdoctor")")
(cd tests/project/release/source && "$program" lint docs/examples/leaky -o sarif) >"$folder/lint.sarif" || [ $? = 1 ]
sed -i "s#$PWD#/src#g" "$folder/lint.sarif"
leak='timeout -s KILL 15 etcdctl lock /guard/orders sleep 15 & sleep 2'
PATH=$PWD/.venv/bin:$PATH $lockdoctor guard --start-etcd --baseline "$folder/leftovers.txt" --write-baseline -- sh -c "$leak"
grep /guard/orders "$folder/leftovers.txt" # without etcdctl, the baseline would be empty
ls -l "$folder"
