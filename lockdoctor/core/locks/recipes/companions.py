"""The second key that some client libraries put on a lock's lease, as part of the same hold."""

from __future__ import annotations

from lockdoctor.core.locks.locks import LockKey
from lockdoctor.core.locks.recipes.go_etcd_lock import name_intent_key


def name_companion_key(holder: LockKey) -> bytes:
    """
    Return the key that must be deleted with this holder's key, if it is on the same lease.

    - etcd3-py's reentrant lock counts its depth in `NAME/holders`. If that key is left behind, the
      next holder never counts down to 0, and so never releases the lock.
    - A go-etcd-lock writer's intent key would keep blocking readers.

    Source: Revolution1/etcd3-py, etcd3/stateful/lock.py.
    """
    # etcd3-py's prefix is configurable, so only the layout of a Go mutex tells the two apart.
    if holder.key.endswith(b"/%x" % holder.lease_id):
        return name_intent_key(holder)
    return holder.key + b"/holders"
