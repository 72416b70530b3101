#!/usr/bin/env bash
# With a Python that is too old, pip, `make demo` and the single file must each say in one line which one is needed.
# It tries the system's Python, and the one that `.ci/run prepare` installs. Run `make dist` first.
set -euo pipefail

root=$(cd "$(dirname "$0")/.." && pwd)
place=$(mktemp -d)
trap 'rm -rf "$place"' EXIT
cp -R "$root"/{Makefile,pyproject.toml,requirements} "$place" # make would use the checkout's .venv

expect_one_line() { # COMMAND...
  local said
  if "$@" >/dev/null 2>"$place/errors"; then
    echo "This succeeded: $*" >&2
    return 1
  fi
  said=$(grep -v '^make.*: \*\*\* ' "$place/errors") # make adds the name of the target that failed
  echo "$said"
  [[ $said == *3.15* && $said != *$'\n'* ]]
}

for python in /usr/bin/python3 "$root/build/python3.10/bin/python3"; do
  "$python" -c 'import sys; sys.exit(sys.version_info >= (3, 15))' 2>/dev/null || continue
  "$python" -m venv --clear "$place/venv" # with the old pip that this Python bundles
  expect_one_line "$place/venv/bin/pip" install --disable-pip-version-check "$(echo "$root"/dist/*.whl)[all]"
  expect_one_line make -C "$place" demo PYTHON="$python"
  expect_one_line "$python" "$root/dist/lockdoctor.pyz" scan
done
