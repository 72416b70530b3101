"""The `scan` command."""

from lockdoctor.options.run import SOURCES_BRIEF, ScanFlags
lazy from lockdoctor.commands.scan.runner import run_scan  # loads grpc and rich

EXAMPLES = """\b
Examples:
  lockdoctor scan /my-lock/
  lockdoctor scan /jobs/ --max-hold 10m   # no job takes longer than this
  lockdoctor scan /my-lock/ --local       # name the holder, on its host
  lockdoctor scan /my-lock/ --pprof http://orders-7f:6060 --source .
  lockdoctor scan /my-lock/ -o json | jq .findings
  lockdoctor scan /my-lock/ --html orders.html

\b
  export ETCDCTL_ENDPOINTS=https://10.0.0.1:2379,https://10.0.0.2:2379
  export ETCDCTL_CACERT=ca.pem
  lockdoctor scan /my-lock/ --user ops --password-file pw

\b
Exit status: 0 no findings, 1 findings, 2 bad usage, 3 scan failed,
130 interrupted (the results so far are printed).
"""

BRIEF = SOURCES_BRIEF


def scan(flags: ScanFlags) -> int:
    """
    Find leaked locks under a prefix by sampling the TTL of their leases.

    Joins each lock key to its lease, and samples the TTL until the lock is
    released or has been kept alive twice. That takes about 42s with Go's
    default TTL of 60s, and 8s with a TTL of 10s. scan never writes to etcd.

    Without a prefix here or in lockdoctor.toml, scan reads all keys.
    """
    return run_scan(flags)
