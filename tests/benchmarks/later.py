"""
Run the lockdoctor of the current directory as if some minutes had passed.

    python later.py MINUTES ARGUMENT...

That makes every lease look kept alive, so use it only where each is.
"""

import runpy
import sys
import time

if __name__ == "__main__":
    ahead_s = float(sys.argv.pop(1)) * 60
    for name in ("time", "monotonic", "clock_gettime"):
        real = getattr(time, name)
        setattr(time, name, lambda *args, real=real: real(*args) + ahead_s)
    sys.path[0] = ""
    runpy.run_module("lockdoctor", run_name="__main__")
