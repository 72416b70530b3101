"""Time limits in lockdoctor.toml, and config files that are large or malformed."""

import math
import os
import re
import time

import pytest

from lockdoctor.cli.main import main
from lockdoctor.config.file import read_config
from lockdoctor.core.locks.policy import Policy, Thresholds
from lockdoctor.errors import ConfigError
from lockdoctor.etcd.local_server import reserve_port

LIMITS = ("max_hold", "critical_hold", "max_ttl", "max_stall")
TABLES = {
    "accept": 'lock = "/a/{0}"\nverdict = "leaked-lock"\nuntil = 2030-01-01\nreason = "known"',
    "prefix": 'prefix = "/a/{0}/"\nmax_hold = "5m"',
    "lock": 'name = "/a/{0}"\nkind = "election"',
    "recipe": 'name = "own-{0}"\nmatch = "/a{0}/{{name}}"\nkind = "lock"',
}


@pytest.fixture
def read(tmp_path):
    def read_text(text):
        file = tmp_path / "lockdoctor.toml"
        file.write_text(text)
        return read_config(file)

    return read_text


ZEROS = ['"0"', '"0s"', '"0.0h"', "0"]


@pytest.mark.parametrize("key", LIMITS)
@pytest.mark.parametrize("zero", ZEROS)
def test_zero_limit_of_prefix_is_skipped_with_warning(read, key, zero):
    progress = 'progress = "/p/"' if key == "max_stall" else ""
    config = read(f'[[prefix]]\nprefix = "/a/"\n{key} = {zero}\n{progress}\n')
    assert f"{key}_s" not in config.tables[0].limits
    (warning,) = config.warnings
    assert f"line 3: {key} is skipped" in warning


@pytest.mark.parametrize("key", ["max_hold", "critical_hold", "max_ttl", "suspect_after"])
@pytest.mark.parametrize("zero", ZEROS)
def test_zero_limit_of_lock_is_rejected(read, key, zero):
    with pytest.raises(ConfigError, match=f"line 3: {key}: must be .*greater than zero"):
        read(f'[[lock]]\nname = "/a"\n{key} = {zero}\n')


@pytest.mark.parametrize("table", ["[[prefix]]\nprefix", "[[lock]]\nname"])
@pytest.mark.parametrize("zero", ZEROS)
def test_zero_max_wait_is_kept(read, table, zero):
    config = read(f'{table} = "/a/"\nmax_wait = {zero}\n')
    assert (config.tables[0].limits, config.warnings) == ({"max_wait_s": 0.0}, ())


def test_recipe_with_star_is_skipped_with_warning(read):
    recipe = '[[recipe]]\nname = "{}"\nmatch = "{}"\nkind = "lock"\n'
    config = read(recipe.format("star", "/a/*") + recipe.format("fine", "/b/{name}"))
    assert [recipe.name for recipe in config.recipes] == ["fine"]
    (warning,) = config.warnings
    assert "line 3: the recipe is skipped" in warning


@pytest.mark.parametrize(
    ("text", "lines"),
    [
        ('[[lock]]\nname = "/a"\nkind = "election"\nmax_hold = "1m"', [4]),
        ('[[lock]]\nname = "/a"\nmax_wait = "1m"\n[[lock]]\nname = "/a"\nkind = "election"', [6]),
        ('[[prefix]]\nprefix = "/"\nmax_hold = "1m"\nkind = "registration"', [3]),
        ('[[lock]]\nname = "/a"\nkind = "lock"\nmax_hold = "1m"', []),
        ('[[prefix]]\nprefix = "/"\nmax_hold = "1m"\n[[lock]]\nname = "/a"\nkind = "election"', []),
        (
            (
                '[[prefix]]\nprefix = "/"\nmax_hold = "1m"\nkind = "election"\n'
                '[[lock]]\nname = "/a"\nkind = "lock"'
            ),
            [],
        ),
    ],
)
def test_limit_beside_another_kind_gets_warning_unless_a_lock_uses_it(read, text, lines):
    warnings = read(text).warnings
    assert [int(re.search(r"line (\d+): .* has no effect", text)[1]) for text in warnings] == lines


def test_pattern_gives_its_limit_to_a_family(read):
    policy = read('[[lock]]\npattern = "/t/*/billing"\nmax_hold = "1m"').build_policy({})
    assert policy.thresholds_for(b"/t/7/billing").max_hold_s == 60
    assert policy.thresholds_for(b"/t/7/export").max_hold_s is None


@pytest.mark.parametrize("keys", ['pattern = ""', 'pattern = "/a/*"\nname = "/a/1"'])
def test_empty_pattern_or_pattern_with_name_is_rejected(read, keys):
    with pytest.raises(ConfigError, match="pattern"):
        read(f"[[lock]]\n{keys}\n")


def test_millisecond_limit_is_accepted(read):
    (table,) = read('[[prefix]]\nprefix = "/a/"\nmax_hold = "1ms"\n').tables
    assert table.limits == {"max_hold_s": 0.001}


@pytest.mark.parametrize(
    ("top", "default_s"),
    [
        ("", Thresholds().suspect_after_s),
        ('suspect_after = "2h"', 7200),
        ('suspect_after = "off"', math.inf),
    ],
)
def test_most_specific_suspect_after_applies(read, top, default_s):
    config = read(
        f"{top}\n"
        '[[prefix]]\nprefix = "/plain/"\nmax_wait = "1m"\n'
        '[[prefix]]\nprefix = "/own/"\nsuspect_after = "5m"\n'
        '[[lock]]\nname = "/own/leader"\nsuspect_after = "off"\n'
        '[[lock]]\nname = "/own/job"\nmax_wait = "1m"\n'
        '[[lock]]\nname = "/lone"\nmax_wait = "1m"\n'
    )
    expected = {
        **dict.fromkeys([b"/other/a", b"/plain/a", b"/lone"], default_s),
        b"/own/a": 300,
        b"/own/job": 300,
        b"/own/leader": math.inf,
    }
    policy = Policy(tables=config.tables)
    assert {name: policy.thresholds_for(name).suspect_after_s for name in expected} == expected


def test_invalid_suspect_after_is_rejected_with_line(read):
    with pytest.raises(ConfigError, match=r'line 2: suspect_after: .* or "off"'):
        read('\nsuspect_after = "never"\n')


@pytest.mark.parametrize("table", TABLES)
@pytest.mark.benchmark
def test_parse_time_is_linear_in_table_count(read, table):
    def cpu_s(count, run):
        text = "".join(f"[[{table}]]\n{TABLES[table].format(n)}\n" for n in range(count))
        started = time.thread_time()
        read(f"{text}# {run}")
        return time.thread_time() - started

    small, large = (min(cpu_s(count, run) for run in range(3)) for count in (60, 600))
    assert large < 30 * small  # quadratic would be 100


@pytest.mark.parametrize("value", ["[" * 5000, "9" * 5000, '"' + "x" * 100_000])
def test_pathological_value_gets_short_error(read, value):
    with pytest.raises(ConfigError) as raised:
        read(f"history = {value}\n")
    assert len(str(raised.value)) < 500


@pytest.mark.parametrize(
    "flags",
    [
        "--config",
        "--user ops --password-file",
        "--auth-token-file",
        "--cacert",
        "--key /dev/null --cert",
        "--cert /dev/null --key",
    ],
)
def test_huge_file_is_rejected_before_connecting(tmp_path, capsys, flags):
    file = tmp_path / "huge"
    file.touch()
    os.truncate(file, 2 << 30)
    endpoint = f"127.0.0.1:{reserve_port()}"

    assert main(["scan", "/a/", "--endpoints", endpoint, *flags.split(), str(file)]) == 2
    assert f"{file}: it is larger than the limit" in capsys.readouterr().err


@pytest.mark.parametrize(
    "tables", ["", '[[prefix]]\nprefix = "/"\n', '[[prefix]]\nprefix = "/a/"\n']
)
def test_session_limits_at_the_top_apply_to_keyless_leases(read, tables):
    config = read(f'pile_up = 7\nmax_idle_session = "1m"\n{tables}')
    thresholds = config.build_policy({}).thresholds_for(b"")

    assert (thresholds.pile_up, thresholds.max_idle_session_s, config.warnings) == (7, 60, ())


@pytest.mark.parametrize("prefix", ["", "/", "/a/"])
@pytest.mark.parametrize("setting", ["pile_up = 7", 'max_idle_session = "1m"'])
def test_session_limit_under_a_prefix_is_an_error_that_says_where_it_belongs(read, prefix, setting):
    with pytest.raises(ConfigError, match=r"line 3: .* It belongs at the top of the file"):
        read(f'[[prefix]]\nprefix = "{prefix}"\n{setting}\n')


@pytest.mark.parametrize(
    ("text", "place"),
    [
        ('max_wait = "1m"', "in a [[prefix]] or in a [[lock]]."),
        ('[[lock]]\nname = "/a"\npile_up = 5', "at the top of the file"),
        ('[connection]\nhistory = "h.db"', "at the top of the file"),
        ('endpoints = ["a:1"]', "in [connection] or"),
    ],
)
def test_error_says_where_a_misplaced_key_belongs(read, text, place):
    with pytest.raises(ConfigError, match=re.escape(f"It belongs {place}")):
        read(text)
