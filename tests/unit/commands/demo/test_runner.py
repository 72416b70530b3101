"""Signal handling in `lockdoctor demo`."""

import signal
from collections.abc import Iterator

import pytest

from lockdoctor.runtime.signals import DeferredSignals

SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


@pytest.fixture(autouse=True)
def _known_handlers() -> Iterator[None]:
    """Install no-op signal handlers, replacing any that the test process inherited."""
    before = {number: signal.signal(number, _noop_handler) for number in SIGNALS}
    yield
    for number, handler in before.items():
        signal.signal(number, handler)


def _noop_handler(*_: object) -> None:
    pass


@pytest.mark.parametrize("number", SIGNALS)
def test_signal_is_recorded_without_raising(number: signal.Signals) -> None:
    with DeferredSignals() as interruptions:
        assert not interruptions.received

        signal.raise_signal(number)

        assert interruptions.received


def test_install_reclaims_a_replaced_handler() -> None:
    """The scan that the demo runs installs its own handlers."""
    with DeferredSignals() as interruptions:
        signal.signal(signal.SIGTERM, _noop_handler)

        interruptions.install()
        signal.raise_signal(signal.SIGTERM)

        assert interruptions.received


def test_previous_handlers_are_restored_on_exit() -> None:
    with DeferredSignals():
        pass

    assert [signal.getsignal(number) for number in SIGNALS] == [_noop_handler] * 3


def test_ignored_sighup_stays_ignored() -> None:
    """This is the case under nohup."""
    signal.signal(signal.SIGHUP, signal.SIG_IGN)

    with DeferredSignals() as interruptions:
        signal.raise_signal(signal.SIGHUP)

        assert not interruptions.received
