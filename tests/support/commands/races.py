"""Let another client act at a chosen step of a command's writes to the fake cluster."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from lockdoctor.etcd.writer import EtcdWriter
from lockdoctor.remediation import prompt
from tests.support.commands.incident import Incident


@contextmanager
def after_first_write(
    incident: Incident, delay_s: float, happens: Callable[[], object]
) -> Iterator[None]:
    """Run `happens` this long after lockdoctor's first delete, which has to come."""
    delete, cluster, calls = EtcdWriter.delete, incident.cluster, []

    async def delete_and_schedule(_, keys):
        result = await delete(keys)
        if not calls:
            cluster.at(cluster.clock.now() + delay_s, happens)
        calls.append(keys)
        return result

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(EtcdWriter, "delete", delete_and_schedule)
        yield
    assert calls, "nothing was deleted"


@contextmanager
def while_answering(happens: Callable[[], object]) -> Iterator[None]:
    """Run `happens` while the first question is on the screen, which has to be asked."""
    read, calls = prompt.read_answer, []

    def happen_and_read(*args):
        if not calls:
            happens()
        calls.append(args)
        return read(*args)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(prompt, "read_answer", happen_and_read)
        yield
    assert calls, "nothing was asked"
