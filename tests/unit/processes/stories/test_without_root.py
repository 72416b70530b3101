"""A search that may not read this host's processes is repeated as root, before any other host."""

import os

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.coverage import CoverageGap, Privilege, SourcePart
from lockdoctor.core.evidence.process_data import LocalProcess
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.output.messages.next_steps import next_steps
from lockdoctor.processes.correlate import add_local_evidence
from lockdoctor.processes.local import local_source, procfs
from lockdoctor.processes.source_types import ProcessData
from tests.support.commands.incident import unwrapped
from tests.support.factories.report_examples import leaked_sessions
from tests.support.factories.reports import a_report
from tests.support.output.screen import holder_lines

ROOT, USER = 0, 1000


@pytest.mark.parametrize(
    ("uid", "may_trace", "how"),
    [(USER, False, "as root"), (ROOT, False, "with CAP_SYS_PTRACE"), (ROOT, True, None)],
)
@pytest.mark.parametrize("command", ["scan /l/", "show /l/job"])
@pytest.mark.parametrize("search", ["--local", "--pid 7"])
def test_step_is_for_this_host_unless_every_privilege_was_denied(
    incident, monkeypatch, uid, may_trace, how, command, search
):
    def deny(_pid, _sockets):
        raise PermissionError

    async def resolve_nothing(_hosts):
        return set()

    hidden_count = 3
    monkeypatch.setattr(local_source, "_is_supported", lambda: True)
    monkeypatch.setattr(local_source, "_resolve", resolve_nothing)
    monkeypatch.setattr(procfs, "read_connections", lambda _pids: ([], hidden_count))
    monkeypatch.setattr(procfs, "identify", deny)
    monkeypatch.setattr(os, "geteuid", lambda: uid)
    monkeypatch.setattr(procfs, "may_trace", lambda: may_trace)
    incident.lock("/l/job")

    screen = unwrapped(incident.run(f"{command} {search} --no-history"))

    step = screen.partition(f"Search {how}: ")[2].partition("(on this host first)")[0]
    assert (search in step) is bool(how)
    assert ("other hosts" in screen or "each host" in screen) is (how is None)


def test_session_leak_gets_that_step_too_and_no_line_blames_another_host():
    gap = CoverageGap(what=SourcePart("--local"), count=None, why="denied", needs=Privilege.ROOT)
    own = LocalProcess(pid=1, program="orders", user="app", is_go=True)
    leak = replace(leaked_sessions(), leases=(1, 2, 3))
    report = a_report(session_verdicts=(leak,), user_flags=UserFlags(has_local=True))

    report = add_local_evidence(report, ProcessData(local=(own,), coverage_gaps=(gap,)))

    assert next_steps(report)[0].label == "Search as root"
    assert "a process that was not read" in holder_lines(report)[0].text


@pytest.mark.parametrize(
    ("capabilities", "may_trace"), [("00000000a80425fb", False), ("00000000a80c25fb", True)]
)
def test_dockers_default_capabilities_lack_ptrace(tmp_path, monkeypatch, capabilities, may_trace):
    (tmp_path / "self").mkdir()
    (tmp_path / "self/status").write_text(f"CapPrm:\t000001ffffffffff\nCapEff:\t{capabilities}\n")
    monkeypatch.setattr(procfs, "PROC", tmp_path)

    assert procfs.may_trace() is may_trace
