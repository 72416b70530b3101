"""Name what a goroutine waits for, from the library's calls under the program's innermost one."""

import re
from collections.abc import Iterable

CHILD_PROCESS, SLEEP = "for a child process", "for a timer"
_GROUP, _SELECT = "for a WaitGroup", "on several channels"
_SEND, _RECEIVE = "to send on a channel", "to receive from a channel"

WAITS_FOR_GOROUTINES = frozenset({_GROUP, _SEND, _RECEIVE, _SELECT})
"""The waits that another goroutine ends."""

# A library's wait is also one of the runtime's, so the first match wins.
_WAITS = (
    (r"os/exec\.\(\*Cmd\)\.awaitGoroutines", "for the pipes of a command that has exited"),
    (r"os\.\(\*Process\)\.Wait", CHILD_PROCESS),
    (r"runtime\.selectgo database/sql\.\(\*DB\)\.conn ", "for a free database connection"),
    (r"/etcd/(?:v\d+/)?client/?v\d+[./]", "for etcd"),
    (r"grpc\.\(\*pickerWrapper\)\.pick", "for a gRPC connection"),
    (r"grpc/internal/transport\.", "for a gRPC peer"),
    (r"net/http\.\(\*Transport\)\.getConn", "for an HTTP connection"),
    # A server reads its request's body too, but not through these.
    (r"net/http\S*(?:[rR]oundTrip|bodyEOFSignal|transportResponseBody)", "for an HTTP reply"),
    (r"net\.\(\*netFD\)\.", "for the network"),
    (r"sync\.\(\*(?:RW)?Mutex\)\.R?Lock", "for a sync.Mutex"),
    (r"sync\.\(\*WaitGroup\)\.Wait", _GROUP),
    (r"time\.Sleep ", SLEEP),
    (r"runtime\.chansend", _SEND),
    (r"runtime\.chanrecv", _RECEIVE),
    (r"runtime\.selectgo", _SELECT),
)


def name_wait(functions: Iterable[str]) -> str:
    """Return the words that follow "waits", given the calls, innermost first; "" if unknown."""
    calls = "".join(f"{function} " for function in functions)
    return next((words for pattern, words in _WAITS if re.search(pattern, calls)), "")
