"""What `init` makes of a week of holds and a person's answers, and what `revoke` then does."""

import contextlib
import io
import os
import re
import sys
import time
from pathlib import Path

import pytest

from lockdoctor.cli.main import main
from lockdoctor.commands.init import survey
from lockdoctor.config.file import read_config
from lockdoctor.core.locks.locks import Kind, LockId, Recipe
from lockdoctor.core.model.hold_lengths import HoldRecord, family_of
from lockdoctor.options.run import ScanFlags
from lockdoctor.scan.prepare import prepare_run
from lockdoctor.scan.request import ScanMode
from tests.support.factories.past_holds import a_past_hold
from tests.support.factories.stored_runs import a_week_of_checks

pytestmark = pytest.mark.etcd

MINUTE_S, HOUR_S = 60.0, 3600.0


class Terminal(io.StringIO):
    def isatty(self):
        return True


class Team:
    """A config file, and the holds that a week of checks has stored."""

    def __init__(self, endpoint: str, prefix: str, patch: pytest.MonkeyPatch) -> None:
        self.endpoint, self.prefix, self._patch = endpoint, prefix, patch
        self.file, self._holds = Path("lockdoctor.toml"), []
        patch.setattr(survey, "_read_history", self._read_history)

    def _read_history(self, *_):
        families = {family_of(hold.lock) for hold in self._holds}
        records = {
            family: HoldRecord(tuple(h for h in self._holds if family_of(h.lock) == family))
            for family in families
        }
        checks = a_week_of_checks(time.time(), self.prefix.encode())
        return survey._History(records, checks, (), checks[0].lineage)

    def held(self, name: str, *lengths_s: float, **fields) -> None:
        lock = LockId(f"{self.prefix}{name}".encode(), Recipe.GO_MUTEX)
        for length_s in lengths_s:
            number = len(self._holds)
            at = time.time() - (80 - number) * HOUR_S
            self._holds.append(a_past_hold(number, length_s, lock=lock, ended_at=at, **fields))

    def init(self, *flags: str, lock: str = "", typed: str | None = None, status: int = 0) -> str:
        """Run `init`, on a terminal if something is typed, and return the screen."""
        screen = io.StringIO() if typed is None else Terminal()
        self._patch.setattr(sys, "stdin", Terminal(typed or ""))
        where = [] if "--cluster" in flags else [f"--endpoints={self.endpoint}"]
        with contextlib.redirect_stdout(screen), contextlib.redirect_stderr(screen):
            assert main(["init", self.prefix + lock, "--window=0", *where, *flags]) == status
        return " ".join(screen.getvalue().split())

    def limits(self, name: str, cluster: str | None = None):
        """Return the limits that a later command has for a lock."""
        flags = ScanFlags(prefix=["/"], cluster=cluster)
        run = prepare_run(flags, ScanMode.SCAN, read_config(self.file))
        return run.policy.thresholds_for(f"{self.prefix}{name}".encode())


@pytest.fixture
def team(etcd, tmp_path, monkeypatch) -> Team:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("LOCKDOCTOR_CONFIG", raising=False)
    return Team(etcd.endpoint, "/answers/", monkeypatch)


JOBS_S = (41 * MINUTE_S, 44 * MINUTE_S, 47 * MINUTE_S)


@pytest.mark.parametrize("was_reported", [True, False], ids=["reported", "learned by 0.5.0"])
def test_long_holds_get_a_limit_only_from_an_answer(team, was_reported):
    team.held("export", *JOBS_S, was_reported=was_reported)
    team.init("--write")
    assert team.limits("export").max_hold_s is None
    assert '# max_hold = "2h"' in team.file.read_text()

    screen = team.init(typed="j\n\ny\n")

    assert team.limits("export").max_hold_s == 2 * HOUR_S
    assert screen.index("41m, 44m and 47m") < screen.index("revoke --yes") < screen.index("[y/n]")
    assert "[j" not in team.init(typed="")


def test_job_that_outgrows_its_limit_gets_a_higher_one_in_place(team):
    text = '[[lock]]\r\nname = "/answers/export"\r\nmax_hold = "30m"  # ours\r\n'
    team.file.write_bytes(text.encode())
    team.held("export", *JOBS_S, was_reported=True)
    team.init("--write")
    team.init(typed="j\n\nn\n")
    assert team.file.read_bytes() == text.encode()

    team.init(typed="j\n\ny\n")

    assert team.file.read_bytes() == text.replace("30m", "2h").encode()


def test_one_leak_among_brief_holds_suggests_no_limit(team):
    for tenant in range(30):
        team.held(f"t/{tenant}", 0.1)
    team.held("t/7", 41 * MINUTE_S, was_reported=True)
    team.file.write_text("# ours\n")

    screen = team.init(typed="j\n\ny\n")

    assert "Similar locks are held for 0.1s" in " ".join(screen.split())
    assert team.limits("t/7").max_hold_s is None


@pytest.mark.parametrize(("other", "limit_s"), [("export", None), ("export/all", 10 * MINUTE_S)])
def test_pattern_is_not_added_if_it_reaches_the_idle_lock_of_another_table(team, other, limit_s):
    team.file.write_text(f'[[prefix]]\nprefix = "/answers/{other}"\nmax_hold = "6h"\n')
    for order in range(5):
        team.held(str(order), 0.1)
    team.init("--write")

    assert (team.limits(other).max_hold_s, team.limits("9").max_hold_s) == (6 * HOUR_S, limit_s)


def test_answer_whose_pattern_reaches_another_table_gives_tables_by_name(team):
    team.file.write_text('[[prefix]]\nprefix = "/answers/export"\nmax_hold = "6h"\n')
    team.held("1", *JOBS_S, was_reported=True)
    team.held("2", 0.1)
    team.init("--write", typed="j\n\n")

    limits_s = [team.limits(name).max_hold_s for name in ("export", "1", "2")]
    assert limits_s == [6 * HOUR_S, 2 * HOUR_S, None]


@pytest.mark.parametrize("names", [("staging", "prod"), ("staging",)])
def test_table_names_its_cluster_if_the_file_has_several(team, names):
    clusters = (f'[clusters.{name}]\nendpoints = ["{team.endpoint}"]\n' for name in names)
    team.file.write_text("".join(clusters))
    team.held("export", 1.0, 1.0, 1.0)
    screen = team.init("--cluster", "staging", "--write")

    limits_s = [team.limits("export", name).max_hold_s for name in names]
    assert limits_s == [10 * MINUTE_S, None][: len(names)]
    assert ("several" in screen) is ("cluster =" in team.file.read_text()) is (len(names) > 1)


def test_file_that_connects_elsewhere_gets_no_limit_without_an_answer(team):
    team.file.write_text('[connection]\nendpoints = ["prod.invalid:2379"]\n')
    team.held("export", 1.0, 1.0, 1.0)
    team.init("--write")

    assert team.limits("export").max_hold_s is None


def test_answer_that_contradicts_a_table_is_refused_and_asked_again(team):
    team.file.write_text('[[lock]]\nname = "/answers/export"\nkind = "lock"\n')
    team.held("export", *JOBS_S, was_reported=True)
    screen = team.init(typed="l\nj\n\ny\n")

    assert "lockdoctor.toml line 1" in screen
    assert (team.limits("export").kind, team.limits("export").max_hold_s) == (Kind.LOCK, 2 * HOUR_S)


def test_file_that_cannot_take_a_table_is_refused_before_any_question(team):
    team.file.write_text('lock = [{name = "/a", max_hold = "1m"}]\n')
    team.held("export", *JOBS_S, was_reported=True)

    assert "[j" not in team.init(typed="j\n\ny\n", status=2)


def test_new_file_has_the_connection_and_the_prefixes_of_the_cron_line(team):
    screen = team.init("--write", *(f"/answers-{'x' * 40}/{n}/" for n in range(30)))
    config = read_config(team.file)

    assert (config.connection, len(config.tables)) == ({"endpoints": (team.endpoint,)}, 31)
    assert f" check --config {os.path.abspath(team.file)} --changes " in screen  # noqa: PTH100


def test_commented_out_table_is_safe_to_uncomment(team):
    team.file.write_text('[[prefix]]\nprefix = "/answers/export"\nmax_hold = "6h"\n')
    team.held("1", *JOBS_S, was_reported=True)
    team.held("2", 0.1)
    team.init("--write")
    team.file.write_text(re.sub(r"# (?=\[\[|name|pattern|max_hold =)", "", team.file.read_text()))

    assert [team.limits(name).max_hold_s for name in ("export", "1")] == [6 * HOUR_S, 2 * HOUR_S]


def test_question_names_a_lock_under_the_same_prefix_that_the_pattern_matches_too(team):
    team.file.write_text('[[prefix]]\nprefix = "/answers/"\nmax_hold = "10m"\n')
    for name in ("1", "2"):
        team.held(name, *JOBS_S, was_reported=True)
    team.held("reserve", 0.1)

    assert "also matches /answers/reserve" in team.init(typed="s\n")


@pytest.mark.parametrize("lock", ["", "report/acme/"], ids=["by prefix", "by name"])
@pytest.mark.parametrize(("answer", "limit_s"), [("/answers/report/*", 2 * HOUR_S), ("", None)])
def test_answer_covers_the_other_tenants_only_if_chosen(team, lock, answer, limit_s):
    for tenant in ("acme", "globex"):
        team.held(f"report/{tenant}", *JOBS_S, was_reported=True)

    screen = team.init("--write", lock=lock, typed=f"j\n{answer}\n\n")

    assert ("/answers/report/globex, longest hold 47m+" in screen) is bool(answer)
    assert screen.count("[j]") == (1 if lock or answer else 2)
    names = ("report/acme", "report/globex", "report/new", "report/acme/part", "reserve")
    assert [team.limits(name).max_hold_s for name in names] == [
        2 * HOUR_S,
        limit_s,
        limit_s,
        None,
        None,
    ]


def test_pattern_is_refused_if_it_overrides_another_table(team):
    team.file.write_text('[[prefix]]\nprefix = "/answers/report/yearly"\nmax_hold = "6h"\n')
    for tenant in ("acme", "globex"):
        team.held(f"report/{tenant}", *JOBS_S, was_reported=True)

    team.init("--write", typed="j\n/answers/report/*\n\n\n")

    limits_s = [team.limits(f"report/{name}").max_hold_s for name in ("acme", "globex", "yearly")]
    assert limits_s == [2 * HOUR_S, None, 6 * HOUR_S]


def test_offer_marks_a_neighbor_that_the_limit_would_accuse(team):
    team.held("report/acme", *JOBS_S, was_reported=True)
    team.held("report/globex", 3 * HOUR_S, was_reported=True)

    screen = team.init(lock="report/acme/", typed="j\n/answers/report/*\n")

    assert "3h+, which is over this limit" in screen


def test_enter_keeps_the_limit_of_a_job_from_its_neighbors(team):
    team.held("export", *JOBS_S, was_reported=True)
    team.held("reserve", 0.1)

    team.init("--write", typed="j\n\n")

    assert [team.limits(name).max_hold_s for name in ("export", "reserve")] == [2 * HOUR_S, None]
