"""Starts lockdoctor from the single file. Every Python from 2.7 on can read this page."""

import sys

if sys.version_info < (3, 15):
    sys.exit(
        "lockdoctor needs Python 3.15 or newer; this is %s. Name a newer one: python3.15 %s"
        % (sys.version.split()[0], sys.argv[0])
    )

from unpack import unpacked

try:
    sys.path[0] = unpacked(sys.path[0])
except KeyboardInterrupt:
    sys.exit(130)

from lockdoctor.__main__ import start

start()
