"""`lockdoctor watch` on a real terminal and in a pipe, with a real etcd and real clients."""

import json
import os
import signal
import subprocess
from collections.abc import Callable

import pytest
from jsonschema import Draft202012Validator

from lockdoctor.commands.watch.terminal import ENTER_FULL_SCREEN, LEAVE_FULL_SCREEN
from lockdoctor.output.json.schemas import schema_text
from tests.support.commands.scan import PROGRAM
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import GoClient
from tests.support.terminal import ForegroundProcess

pytestmark = pytest.mark.etcd

TTL_S = 3


def command(etcd: EtcdServer, prefix: bytes, *flags: str) -> list[str]:
    return [*PROGRAM, "watch", prefix.decode(), "--endpoints", etcd.endpoint, *flags]


@pytest.mark.go
def test_blocking_lock_is_shown_and_its_revoke_command_is_printed_on_quit(
    go: GoClient, etcd: EtcdServer, prefix: bytes
) -> None:
    name = prefix + b"orders"
    with (
        go.start("leak", name, ttl=TTL_S) as leak,
        go.start("work", prefix + b"fine", ttl=TTL_S, hold="100ms", pause="50ms"),
    ):
        lease = leak.wait_for("locked")[0]["lease"]
        with (
            go.start("leak", name, ttl=TTL_S),
            ForegroundProcess(command(etcd, prefix)) as screen,
        ):
            screen.wait_for("1 blocking")
            screen.type(b"\r")
            screen.wait_for("create revision")
            screen.wait_for(lease.lstrip("0"))
            screen.type(b"r")
            screen.wait_for("Esc hides it")
            screen.type(b"q")
            screen.wait_for(LEAVE_FULL_SCREEN)
            screen.wait_for(f"lockdoctor revoke {name.decode()} ")

            assert screen.ended() == 0


def typed(keys: bytes) -> Callable[[ForegroundProcess], None]:
    return lambda screen: screen.type(keys)


def sent(number: signal.Signals) -> Callable[[ForegroundProcess], None]:
    return lambda screen: screen.process.send_signal(number)


@pytest.mark.parametrize(
    ("end", "status"),
    [
        pytest.param(typed(b"q"), 0, id="q"),
        pytest.param(typed(b"\x03"), 130, id="Ctrl-C"),
        pytest.param(typed(b"\x1c"), 130, id="Ctrl-backslash", marks=pytest.mark.slow),
        pytest.param(sent(signal.SIGTERM), 130, id="SIGTERM", marks=pytest.mark.slow),
        pytest.param(sent(signal.SIGHUP), 130, id="SIGHUP", marks=pytest.mark.slow),
        pytest.param(sent(signal.SIGUSR1), 130, id="SIGUSR1", marks=pytest.mark.slow),
    ],
)
def test_terminal_is_restored_on_every_kind_of_exit(
    end: Callable[[ForegroundProcess], None], status: int, etcd: EtcdServer, prefix: bytes
) -> None:
    with ForegroundProcess(command(etcd, prefix, "--no-history")) as screen:
        screen.wait_for(ENTER_FULL_SCREEN)
        screen.wait_for("No lock is held")
        end(screen)
        screen.wait_for(LEAVE_FULL_SCREEN)

        assert screen.ended() == status


@pytest.mark.slow
def test_ctrl_z_restores_the_terminal_and_resume_redraws_at_the_new_size(
    etcd: EtcdServer, prefix: bytes
) -> None:
    with ForegroundProcess(command(etcd, prefix, "--no-history")) as screen:
        screen.wait_for("No lock is held")
        screen.type(b"\x1a")
        screen.wait_for(LEAVE_FULL_SCREEN)
        os.waitpid(screen.process.pid, os.WUNTRACED)  # until it has stopped
        screen.resize(30, 10)
        screen.process.send_signal(signal.SIGCONT)
        screen.wait_for(ENTER_FULL_SCREEN)
        screen.wait_for("too small")
        screen.resize(100, 30)
        screen.wait_for("No lock is held")
        screen.type(b"q")

        assert screen.ended() == 0


@pytest.mark.slow
def test_closing_the_terminal_exits_130(etcd: EtcdServer, prefix: bytes) -> None:
    with ForegroundProcess(command(etcd, prefix, "--no-history")) as screen:
        screen.wait_for("No lock is held")
        screen.close()

        assert screen.process.wait(20) == 130


@pytest.mark.go
@pytest.mark.parametrize("form", ["table", "json"])
def test_pipe_gets_one_line_per_event_and_closing_it_exits_141(
    form: str, go: GoClient, etcd: EtcdServer, prefix: bytes
) -> None:
    name = prefix + b"orders"
    args = command(etcd, prefix, "--no-history", "-o", form)
    with (
        go.start("work", name, ttl=TTL_S, hold="100ms", pause="50ms") as work,
        subprocess.Popen(args, stdout=subprocess.PIPE, text=True) as watch,
    ):
        assert watch.stdout is not None
        lines = [watch.stdout.readline() for _ in range(4)]
        lease = work.wait_for("locked")[0]["lease"]
        watch.stdout.close()

        assert watch.wait(20) == 141
        if form == "table":
            assert all(f"{name.decode()}: " in line and lease.lstrip("0") in line for line in lines)
            return
        events = list(map(json.loads, lines))
        schema = Draft202012Validator(json.loads(schema_text("event")))
        assert not [error for event in events for error in schema.iter_errors(event)]
        assert "taken" in {event["event"] for event in events}
        assert {(event["lock"], event["lease"]) for event in events} == {(name.decode(), lease)}
