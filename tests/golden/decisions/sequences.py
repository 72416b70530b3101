"""Scenes in which one command runs again and again, with default quotas, and clients react."""

from functools import partial

from tests.golden.decisions.scenes import LOCKS, Scene, scene

SEQUENCES: dict[str, Scene] = {}
sequence = partial(scene, 'max_hold = "5m"\n' + LOCKS, into=SEQUENCES)


def block_worker(clients, work_s):
    """Queue the holder of /l/job for the leaked /l/mail. Once unblocked, it needs `work_s` more."""
    cluster = clients.cluster
    worker, leak = clients.lock("/l/job"), clients.lock("/l/mail")
    clients.lock("/l/mail", worker)

    def resume_if_unblocked():
        if b"/l/mail/%x" % leak in cluster.key_names:
            cluster.at(cluster.now + 5, resume_if_unblocked)
        else:
            cluster.delete(b"/l/mail/%x" % worker)
            cluster.at(cluster.now + work_s, partial(cluster.delete, b"/l/job/%x" % worker))

    resume_if_unblocked()


@sequence()
def unblocked_worker_finishes(clients):
    """A holds /l/job and waits for B's leaked /l/mail. Once unblocked, it finishes in 4m."""
    block_worker(clients, work_s=240)


@sequence()
def unblocked_worker_leaks(clients):
    """A holds /l/job and waits for B's leaked /l/mail. Once unblocked, it leaks /l/job."""
    block_worker(clients, work_s=86400)


@sequence()
def oldest_leak_is_refused(clients):
    """A, B and C each leak a lock. The oldest, A, also has a registration on its lease."""
    clients.put("/services/web-1", "10.0.0.7:80", clients.lock("/l/job"))
    clients.lock("/l/mail")
    clients.lock("/l/sync")


@scene('max_hold = "2m"\n' + LOCKS, into=SEQUENCES)
def cycle_ends(clients):
    """A and B wait for each other for 8m. Then B closes its session, and A works for 6m more."""
    cluster = clients.cluster
    worker, other = clients.lock("/l/job"), clients.lock("/l/mail")
    clients.lock("/l/mail", worker)
    clients.lock("/l/job", other)
    cluster.at(cluster.now + 480, partial(cluster.revoke, other))
    cluster.at(cluster.now + 485, partial(cluster.delete, b"/l/mail/%x" % worker))
    cluster.at(cluster.now + 840, partial(cluster.delete, b"/l/job/%x" % worker))
