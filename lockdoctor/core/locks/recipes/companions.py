"""The second key that some client libraries put on a lock's lease, as part of the same hold."""

import re

from lockdoctor.core.locks.locks import LockKey
from lockdoctor.core.locks.recipes.go_etcd_lock import name_intent_key

_REENTRANT_OWNER = re.compile(rb":(?:proc|thrd|host):")
"""Part of the value of etcd3-py's reentrant lock. The key's prefix is configurable."""


def name_companion_key(holder: LockKey) -> bytes:
    """
    Return the key that must be deleted with this holder's key, if it is on the same lease.

    - etcd3-py's reentrant lock counts its depth in `NAME/holders`. If that key is left behind, the
      next holder never counts down to 0, and so never releases the lock.
    - A go-etcd-lock writer's intent key would keep blocking readers.

    Source: Revolution1/etcd3-py, etcd3/stateful/lock.py.
    """
    is_reentrant = _REENTRANT_OWNER.search(holder.value)
    return holder.key + b"/holders" if is_reentrant else name_intent_key(holder)
