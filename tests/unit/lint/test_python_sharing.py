"""A Python lock is followed into a heartbeat, but not into code that may release it."""

import ast

import pytest

from lockdoctor.lint.engine import lint_sources
from lockdoctor.lint.findings import Cause, Role
from lockdoctor.lint.source_files import Source

HEAD = """import etcd3
def beat(held, done=None):
  while not done.wait(held.ttl / 3) and held.is_acquired(): held.refresh()
async def beat_async(held): held.lease.refresh()
def tick(held):
  held.refresh()
  Timer(5, tick, [held]).start()
def start_beat(held): Thread(target=lambda: beat(held)).start()
def swap(kept, ended):
  kept.refresh()
  ended.release()
def passes_on(held): elsewhere(held)
@releasing
def decorated(held): held.refresh()
def replaced(held): held.refresh()
class Job:
 def _beat(self, held): held.refresh()
 @staticmethod
 def _swap(ended, kept): swap(kept, ended)
 async def run(self, client, replaced):
  lock = client.lock("a")
  if not lock.acquire(): return
  done = threading.Event()
"""
THREAD = "threading.Thread(target=beat, args=(lock, done), daemon=True).start()"
HEARTBEATS = [
    THREAD,
    "Thread(target=beat, kwargs={'held': lock}).start()",
    "Thread(target=beat, args=[lock.lease]).start()",
    "Thread(target=self._beat, args=(lock,)).start()",
    "Thread(target=swap, args=(lock, previous)).start()",
    "Thread(target=lambda: beat(lock, done)).start()",
    "def renew(): lock.refresh()\n  thread = Thread(target=renew)\n  thread.start()",
    "RepeatTimer(5, lock.refresh).start()",
    "Timer(5, tick, args=(lock,)).start()",
    "tick(lock)",
    "start_beat(lock)",
    "pool.submit(beat, lock, done)",
    "asyncio.create_task(beat_async(lock))",
]
EARLY_RETURN = "if empty: return\n  done.set()\n  lock.release()"
FINALLY = "try: work()\n  finally: done.set(); lock.release()"


def lint(*statements):
    code = HEAD + "".join(f"  {statement}\n" for statement in statements)
    report = lint_sources([Source("a.py", code.encode())])
    assert report.lock_calls == 1
    return report


@pytest.mark.parametrize("heartbeat", HEARTBEATS)
def test_early_return_leaks_a_lock_with_a_heartbeat(heartbeat):
    (finding,) = lint(heartbeat, EARLY_RETURN).findings

    assert finding.cause is Cause.REFRESHED
    assert [related.role for related in finding.related] == [Role.LEAVES]


@pytest.mark.parametrize("heartbeat", HEARTBEATS)
def test_starting_a_heartbeat_before_the_try_is_no_leak(heartbeat):
    report = lint(heartbeat, FINALLY)

    assert (report.findings, report.checked_calls) == ((), 1)


@pytest.mark.parametrize(
    ("statement", "is_leak"),
    [("scheduler.add(renew)", False), ("if empty: return", True), ("if empty: raise Empty", True)],
)
def test_only_an_exit_between_a_heartbeat_and_its_try_is_reported(statement, is_leak):
    report = lint("def renew(): lock.refresh()", statement, FINALLY)

    assert (bool(report.findings), bool(report.not_followed)) == (is_leak, not is_leak)


@pytest.mark.parametrize(
    "use",
    [
        "lock.refresh()",
        "beat(lock)",
        "await beat_async(lock)",
        "put(lease=lock.lease)",
        "lease_id = lock.lease.id",
        "self.ttl = lock.lease.ttl",
        "self.ok = lock.acquire()",
        "run.fencing_token = lock.lease.id",
        "if empty: return lock.lease.ttl",
        "if empty: return {'lock': lock.key}",
    ],
)
def test_lock_that_is_not_refreshed_in_the_background_expires(use):
    assert [finding.cause for finding in lint(use, EARLY_RETURN).findings] == [Cause.EXPIRES]


@pytest.mark.parametrize(
    "use",
    [
        "Thread(target=swap, args=(other, lock)).start()",
        "Thread(target=swap, args=(*others, lock)).start()",
        "Thread(target=self._swap, args=(lock, other)).start()",
        "Thread(target=imported, args=(lock,)).start()",
        "Thread(target=other.beat, args=(lock,)).start()",
        "run_and_release(beat, lock)",
        "passes_on(lock)",
        "decorated(lock)",
        "replaced(lock)",
        "beat([lock])",
        "def end(): lock.release()",
        "def end(): lock.lease.revoke()",
        "def end(): client.delete(lock.key)",
        "stack.callback(lock.release)",
        "self.lock = lock",
        "if keep: return lock.lease",
        "if keep: return lock.lease.id",
        "if keep: return name, lock.lease.id",
        "if keep: return done, lock.lease",
    ],
)
def test_lock_that_other_code_may_release_is_not_followed(use):
    report = lint(THREAD, use, EARLY_RETURN)

    assert (report.findings, report.checked_calls) == ((), 0)


@pytest.mark.parametrize(
    "statements",
    [
        [THREAD, "serve()"],
        ["if unfit: lock.release(); return", THREAD],
        [THREAD, "if unfit: done.set(); lock.release(); return False", "return True"],
        [THREAD, "try: prepare()\n  except Exception: lock.release(); raise"],
    ],
)
def test_leader_that_keeps_its_lock_is_not_told_to_release_it(statements):
    report = lint(*statements)

    assert (report.findings, report.checked_calls) == ((), 0)


@pytest.mark.parametrize(
    "statements",
    [
        ["scheduler.add_job(func=lock.refresh, seconds=5)", FINALLY],
        ["pulse = Heartbeat(callback=lock.refresh)", "pulse.start()", FINALLY],
        ["schedule.every(5).seconds.do(lock.refresh)", FINALLY],
        ["gevent.spawn(partial(repeat, lock.refresh))", FINALLY],
        ["ACTIVE.inc()", "try: upload(on_progress=lock.refresh)\n  finally: lock.release()"],
        ["scheduler.add_job(lock.refresh, seconds=5)", "return True"],
        ["PeriodicCallback(lock.refresh, 5000).start()", "loop.start()"],
    ],
)
def test_correct_job_or_leader_that_passes_refresh_to_a_timer_is_not_reported(statements):
    assert lint(*statements).findings == ()


@pytest.mark.parametrize(
    ("store", "revoke", "is_reported"),
    [
        ("self.lease = lock.lease", "self.lease.revoke()", False),
        ("self.lease_id = lock.lease.id", "client.revoke_lease(self.lease_id)", False),
        ("self.lease, self.since = lock.lease, now", "self.lease.revoke()", False),
        ("self.name, self.lease_id = name, lock.lease.id", "pass", False),
        ("headers['X-Fence'] = lock.lease.id", "pass", True),
        ("if bad(): lock.release(); raise\n  return lock.lease.id", "pass", False),
        ("if empty: return\n  lock.release(); return {'token': lock.lease.id}", "pass", True),
        ("return client.put(key, value, lease=lock.lease)", "pass", True),
        ("token, began = lock.lease.id, now", "pass", True),
        ("token, *rest = lock.lease.id, name, now", "pass", True),
        ("self.lease: Lease = lock.lease", "self.lease.revoke()", False),
        ("self.token: int = lock.lease.id", "self.lease.revoke()", True),
        (
            "if empty: return\n  self.lease = lock.lease; lock.release()",
            "self.lease.revoke()",
            True,
        ),
        (f"self.lease = lock.lease\n  {EARLY_RETURN}", "self.lease.revoke()", True),
        ("if ok: self.lease = lock.lease; return\n  lock.release()", "self.lease.revoke()", False),
        (
            "self.lease = lock.lease\n  if bad(): lock.release(); raise",
            "self.lease.revoke()",
            False,
        ),
        ("self.token = lock.lease.id", "self.lease.revoke()", True),
        ("self.revoke = lock.lease.revoke", "self.revoke()", False),
        ("atexit.register(lock.lease.revoke)", "pass", False),
        ("self.end = partial(client.revoke_lease, lock.lease.id)", "self.end()", False),
        ("self.lease = lock.lease", "pool.submit(self.lease.revoke)", False),
        ("self.log = partial(print, lock.lease.id)", "self.log()", True),
        ("lock.lease.revoke", "pass", True),
        ("self.keys = lock.lease.keys", "self.revoke()", True),
        ("self.lease = lock.lease", "print(self.lease.ttl)", True),
    ],
)
def test_stored_lease_is_not_followed_if_it_is_left_to_another_method(store, revoke, is_reported):
    report = lint(store, f"return\n def stop(self): {revoke}")

    assert (bool(report.findings), report.checked_calls) == (is_reported, is_reported)


def test_job_that_registers_its_revoke_for_a_shutdown_is_still_checked():
    assert lint("atexit.register(lock.lease.revoke)", EARLY_RETURN).findings


def test_work_for_a_wide_tuple_grows_linearly(monkeypatch):
    walked = []
    list_children = ast.iter_child_nodes
    monkeypatch.setattr(ast, "iter_child_nodes", lambda n: walked.append(n) or list_children(n))

    def count_steps(fields):
        walked.clear()
        names = ", ".join(f"field{number}" for number in range(fields))
        lint(f"{names} = {'lock.lease.id, ' * fields}", EARLY_RETURN)
        return len(walked)

    assert count_steps(400) < 2 * count_steps(200)


def test_job_that_stores_its_lease_for_a_shutdown_and_always_releases_is_checked():
    report = lint("self.lease = lock.lease", f"{FINALLY}\n def stop(self): self.lease.revoke()")

    assert (report.findings, report.checked_calls) == ((), 1)


@pytest.mark.parametrize("use", [THREAD, "beat(lock)", "pass"])
@pytest.mark.parametrize(
    ("revoke", "is_leak"),
    [
        ("lock.lease.revoke()", False),
        ("client.revoke_lease(lock.lease.id)", False),
        ("other.lease.revoke()", True),
    ],
)
def test_revoking_its_own_lease_releases_a_lock(use, revoke, is_leak):
    report = lint(f"try: {use}; work(); lock.release()", f"finally: {revoke}")

    assert (bool(report.findings), report.checked_calls) == (is_leak, 1)


def test_release_on_one_early_exit_does_not_hide_another():
    assert lint(THREAD, "if unfit: lock.release(); return", EARLY_RETURN).findings


@pytest.mark.parametrize(
    ("statement", "is_leak"),
    [("log.info('got {}'.format(name))", False), ("HELD.inc()", False), ("if off: raise E", True)],
)
def test_context_manager_with_a_finally_is_reported_only_for_an_exit(statement, is_leak):
    code = f"""import etcd3
@contextmanager
def held(client, name):
  lock = client.lock(name)
  if not lock.acquire(): raise Busy
  {statement}
  try: yield lock
  finally: lock.release()
"""

    assert bool(lint_sources([Source("a.py", code.encode())]).findings) is is_leak
