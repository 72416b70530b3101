#!/bin/sh
# create_venv.sh DIRECTORY PYTHON...
# Create a virtual environment, or say in one sentence why this Python cannot, and create nothing.
set -eu
venv=$1
shift

fail() {
  echo "$1" >&2
  exit 1
}

is_new_enough() { "$@" -c 'import sys; sys.exit(sys.version_info < (3, 15))' 2>/dev/null; }

# A usable environment keeps its Python, so PYTHON=... is needed only once.
if is_new_enough "$venv/bin/python"; then
  "$venv/bin/python" -c 'import pip' 2>/dev/null && exit
  "$venv/bin/python" -m ensurepip --default-pip >/dev/null 2>&1 && exit
fi

remedy="install one, and name it as in \`make demo PYTHON=/path/to/python3.15\`"
version=$("$@" -c 'import sys; print("%d.%d" % sys.version_info[:2])' 2>/dev/null) ||
  fail "lockdoctor needs Python 3.15 or newer, but $* does not run: $remedy."
is_new_enough "$@" || fail "lockdoctor needs Python 3.15 or newer, but $* is $version: $remedy."
"$@" -c 'import ensurepip, venv' 2>/dev/null ||
  fail "$* lacks the venv module: install it (on Debian and Ubuntu, \`sudo apt install python$version-venv\`), and run make again."

# venv would keep the link to the previous Python. Only a virtual environment is ever removed.
[ ! -f "$venv/pyvenv.cfg" ] || rm -rf "$venv"
"$@" -m venv "$venv"
