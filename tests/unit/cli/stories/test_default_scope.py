"""Which keys a command reads without a prefix, and what it says about those that it skips."""

import re
from pathlib import Path

import pytest

from lockdoctor.commands.serve.bootstrap import load_setup
from lockdoctor.commands.serve.options import ServeFlags
from lockdoctor.config.file import read_config
from lockdoctor.runtime.clock import SystemClock
from tests.support.commands.incident import keys_of, put

FILE = Path("lockdoctor.toml")
NO_PREFIX = '[[lock]]\nname = "jobs/a"\nmax_hold = "1m"\n'
PREFIX = '[[prefix]]\nprefix = "jobs/"\n'
CLUSTER = '[clusters.a]\nendpoints = ["a:2379"]\n'


def check_twice(incident, line):
    first = incident.run(line)
    incident.cluster.clock.advance(300)
    return first + incident.run(line)


@pytest.mark.parametrize("line", ["check", "check --changes", "check --all-clusters"])
def test_check_reads_all_keys_if_the_config_has_no_prefix(incident, line):
    FILE.write_text(NO_PREFIX + CLUSTER)
    incident.lock("jobs/a")

    assert re.search("jobs/a (is )?leaked", check_twice(incident, line))


@pytest.mark.parametrize(
    ("config", "line"),
    [
        ("", "check"),
        (NO_PREFIX, "check --treat"),
        (NO_PREFIX, "check --format json"),
        (NO_PREFIX, "selfcheck --format json"),
        (NO_PREFIX, "revoke --yes"),
    ],
)
def test_script_that_may_delete_or_has_an_empty_config_needs_a_prefix(incident, config, line):
    FILE.write_text(config)
    incident.lock("jobs/a")

    assert "No prefix given" in check_twice(incident, line)
    assert len(keys_of(incident)) == 1


def test_selfcheck_and_serve_accept_a_config_without_prefixes(incident):
    FILE.write_text(NO_PREFIX)

    served = load_setup(ServeFlags(), lambda: read_config(FILE), SystemClock(), may_ask=False)

    assert len(served.sources) == 1
    assert "read --prefix -- ''" in incident.run("selfcheck")


def test_open_incident_continues_when_the_config_gets_a_prefix(incident):
    FILE.write_text(NO_PREFIX)
    lease = incident.lock("jobs/a")
    check_twice(incident, "check --changes")
    FILE.write_text(NO_PREFIX + PREFIX)

    assert check_twice(incident, "check --changes") == ""
    incident.unlock("jobs/a", lease)
    assert "RESOLVED" in check_twice(incident, "check --changes")


@pytest.mark.parametrize(
    ("config", "flags", "is_noted"),
    [
        (PREFIX, "", True),
        (PREFIX, "jobs/", False),
        (PREFIX, "--json", False),
        (NO_PREFIX, "", False),
    ],
)
def test_bare_scan_says_that_the_config_limits_it(incident, config, flags, is_noted):
    FILE.write_text(config)
    incident.lock("jobs/a")

    assert ("limits this scan to jobs/" in incident.run(f"scan {flags}")) is is_noted


def test_note_about_skipped_keys_has_the_command_that_lists_them(incident):
    put(incident, "rx/manifest")

    (command,) = re.findall("List the keys: (.*)", check_twice(incident, "check rx/ --changes"))

    assert "rx/manifest" in incident.run(command)
