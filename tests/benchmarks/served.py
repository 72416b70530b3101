"""
Run `serve` from the current directory until its first report, and request its page and metrics.

    python served.py serve ARGUMENT...

It prints the metrics. The server is a child, so its CPU time and memory count as this program's.
"""

import re
import subprocess
import sys
import time
from http.client import HTTPConnection

POLL_S = 0.05


def get(port: int, path: str) -> bytes | None:
    """Return the body of a page; None unless its status is 200."""
    connection = HTTPConnection("127.0.0.1", port)
    connection.request("GET", path, headers={"Connection": "close"})
    with connection.getresponse() as response:
        return response.read() if response.status == 200 else None


if __name__ == "__main__":
    command = [sys.executable, "-m", "lockdoctor", *sys.argv[1:], "--listen", "127.0.0.1:0"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as server:
        try:
            assert server.stderr
            addresses = (re.search(r"127\.0\.0\.1:(\d+)/", line) for line in server.stderr)
            port = int(next(filter(None, addresses))[1])
            while get(port, "/-/ready") is None:
                time.sleep(POLL_S)
            assert get(port, "/")
            sys.stdout.buffer.write(get(port, "/metrics") or b"")
        finally:
            server.terminate()
