"""Parsing and validation of lockdoctor.toml."""

from datetime import date
from pathlib import Path

import pytest

from lockdoctor.config.connection import build_connection_settings, settings_from_environment
from lockdoctor.config.file import find_config, read_config
from lockdoctor.core.analysis.accepted_findings import Acceptance
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import ConfigTable, TreatSettings
from lockdoctor.core.locks.recipes.registry import load_built_in_recipes
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.errors import ConfigError

FULL_CONFIG = """\
[connection]
endpoints = ["10.0.0.1:2379", "10.0.0.2:2379"]
cacert = "tls/ca.pem"
cert = "/etc/tls/client.pem"
key = "tls/client.key"
user = "ops"
password_file = "pw"
dial_timeout = "1s"
command_timeout = "1m30s"

[clusters.test]
endpoints = ["127.0.0.1:12379"]

[[prefix]]
prefix = "/jobs/"
kind = "lock"
max_hold = "10m"
critical_hold = "1h"
max_wait = "2m"
max_ttl = "90s"

[[accept]]
lock = "/jobs/import"
verdict = "leaked-lock"
until = 2026-03-31
reason = "rewritten in March"

[[accept]]
prefix = "/old/"
verdict = "eternal-lock"
until = 2026-12-31
reason = "goes with the old cluster"

[[accept]]
key = "/jobs/x/694d71ddacfda227"
verdict = "long-ttl"
until = 2026-12-31
reason = "a slow machine"

[[accept]]
verdict = "leaked-session"
until = 2026-12-31
reason = "one a day"

[[prefix]]
prefix_hex = "ff00"
kind = "ignore"

[[prefix]]
prefix = ""
max_hold = "1h30m"
"""


def a_file(directory: Path, text: str) -> Path:
    file = directory / "lockdoctor.toml"
    file.write_text(text, encoding="utf-8")
    return file


def config_error(directory: Path, text: str) -> str:
    with pytest.raises(ConfigError) as raised:
        read_config(a_file(directory, text))
    return str(raised.value).replace(str(directory) + "/", "")


def test_discovery_tls_keepalive_and_token_settings_are_read(tmp_path: Path) -> None:
    text = """\
[clusters.srv]
discovery_srv = "example.com"
discovery_srv_name = "blue"
insecure_discovery = false
insecure_transport = false
insecure_skip_tls_verify = true
keepalive_time = "30s"
keepalive_timeout = "5s"
auth_token_file = "token"
"""
    assert read_config(a_file(tmp_path, text)).cluster("srv") == {
        "discovery_srv": "example.com",
        "discovery_srv_name": "blue",
        "insecure_discovery": False,
        "insecure_transport": False,
        "insecure_skip_tls_verify": True,
        "keepalive_time_s": 30,
        "keepalive_timeout_s": 5,
        "auth_token_file": str(tmp_path / "token"),
    }


@pytest.mark.parametrize(
    ("line", "says"),
    [
        ('insecure_transport = "no"', "insecure_transport: must be true or false, without quotes"),
        ('user = "a"\nauth_token_file = "f"', "user and auth_token_file are mutually exclusive"),
        ('auth_jwt_token = "t"', "unknown key"),
    ],
)
def test_invalid_connection_settings_are_rejected(line: str, says: str, tmp_path: Path) -> None:
    assert says in config_error(tmp_path, f"[connection]\n{line}\n")


def test_full_config_is_parsed_with_paths_relative_to_file(tmp_path: Path) -> None:
    config = read_config(a_file(tmp_path, FULL_CONFIG))

    assert config.connection == {
        "endpoints": ("10.0.0.1:2379", "10.0.0.2:2379"),
        "cacert": str(tmp_path / "tls/ca.pem"),
        "cert": "/etc/tls/client.pem",
        "key": str(tmp_path / "tls/client.key"),
        "user": "ops",
        "password_file": str(tmp_path / "pw"),
        "dial_timeout_s": 1,
        "command_timeout_s": 90,
    }
    assert config.cluster("test") == {"endpoints": ("127.0.0.1:12379",)}
    assert config.tables == (
        ConfigTable(
            b"/jobs/",
            {
                "kind": Kind.LOCK,
                "max_hold_s": 600,
                "critical_hold_s": 3600,
                "max_wait_s": 120,
                "max_ttl_s": 90,
            },
        ),
        ConfigTable(b"\xff\x00", {"kind": Kind.IGNORE}),
        ConfigTable(b"", {"max_hold_s": 5400}),
    )
    end_of_year = date(2026, 12, 31)
    assert config.acceptances == (
        Acceptance(
            lock=b"/jobs/import",
            verdict=VerdictKind.LEAKED_LOCK,
            until=date(2026, 3, 31),
            reason="rewritten in March",
            where=f"{config.file} line 22",
        ),
        Acceptance(
            prefix=b"/old/",
            verdict=VerdictKind.ETERNAL_LOCK,
            until=end_of_year,
            reason="goes with the old cluster",
            where=f"{config.file} line 28",
        ),
        Acceptance(
            key=b"/jobs/x/694d71ddacfda227",
            verdict=VerdictKind.LONG_TTL,
            until=end_of_year,
            reason="a slow machine",
            where=f"{config.file} line 34",
        ),
        Acceptance(
            verdict=VerdictKind.LEAKED_SESSION,
            until=end_of_year,
            reason="one a day",
            where=f"{config.file} line 40",
        ),
    )


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (
            '[connection]\nuser = "a"\n\nendpoint = ["b"]\n',
            'lockdoctor.toml line 4: unknown key "endpoint". Did you mean endpoints?',
        ),
        (
            "[conection]\n",
            'lockdoctor.toml line 1: unknown key "conection". Did you mean connection?',
        ),
        (
            '[[accept]]\nverdict = "leaked-lock"\nuntil = 2026-03-31\nreason = "x"\n',
            ("lockdoctor.toml line 1: an [[accept]] needs exactly one of lock, prefix and key."),
        ),
        (
            (
                '[[accept]]\nlock = "/a"\nkey = "/a/7"\nverdict = "leaked-lock"\n'
                'until = 2026-03-31\nreason = "x"\n'
            ),
            ("lockdoctor.toml line 1: an [[accept]] needs exactly one of lock, prefix and key."),
        ),
        (
            '[[accept]]\nlock = "/a"\nuntil = 2026-03-31\nreason = "x"\n',
            "lockdoctor.toml line 1: an [[accept]] needs verdict, until and reason. Add verdict.",
        ),
        (
            '[[accept]]\nlock = "/a"\nverdict = "leaked-lock"\nreason = "x"\n',
            "lockdoctor.toml line 1: an [[accept]] needs verdict, until and reason. Add until.",
        ),
        (
            '[[accept]]\nlock = "/a"\nverdict = "leaked-lock"\nuntil = 2026-03-31\n',
            "lockdoctor.toml line 1: an [[accept]] needs verdict, until and reason. Add reason.",
        ),
        (
            '[[accept]]\nlock = "/a"\nuntil = "in March"\n',
            "lockdoctor.toml line 3: until: must be a date without quotes, like YYYY-MM-DD",
        ),
        (
            '[[accept]]\nlock = "/a"\nuntil = 2026-03-31T12:00:00Z\n',
            "lockdoctor.toml line 3: until: must be a date without quotes, like 2026-03-31",
        ),
        (
            '[[accept]]\nlock = "/a"\nreason = ""\n',
            "lockdoctor.toml line 3: reason: must be a non-empty string in quotes",
        ),
        (
            (
                '[[accept]]\nverdict = "leaked-session"\nprefix = "/a/"\nuntil = 2026-03-31\n'
                'reason = "x"\n'
            ),
            "lockdoctor.toml line 3: leaked-session applies to keyless leases. Remove prefix",
        ),
        (
            '[[accept]]\nlock = "/a"\nuntill = 2026-03-31\n',
            'lockdoctor.toml line 3: unknown key "untill". Did you mean until?',
        ),
        (
            '[connection]\npassword = "hunter2"\n',
            'lockdoctor.toml line 2: unknown key "password". Did you mean password_file?',
        ),
        (
            '[[prefix]]\nprefix = "/a/"\nzzz = 1\n',
            (
                'lockdoctor.toml line 3: unknown key "zzz". Valid keys: prefix, prefix_hex, kind,'
                " max_hold, critical_hold, max_wait, max_ttl, progress, progress_url, max_stall,"
                " suspect_after,"
                " treat, treat_min_held, treat_min_runs, treat_max_per_run, treat_max_per_day"
            ),
        ),
        (
            '[[prefix]]\nprefix = "/a/"\n[[prefix]]\nprefix = "/b/"\nmax_hold = "5"\n',
            (
                "lockdoctor.toml line 5: max_hold: '5' has no unit;"
                " write 5s for seconds, 5m for minutes"
            ),
        ),
        (
            '[[prefix]]\nprefix = "/a/"\nprogress = "/jobs/state/"\n',
            "lockdoctor.toml line 3: progress has no effect without max_stall. Add max_stall",
        ),
        (
            '[[prefix]]\nprefix = "/a/"\nprogress_url = "http://orders-7f/"\n',
            "lockdoctor.toml line 3: progress_url has no effect without max_stall. Add max_stall",
        ),
        (
            '[[prefix]]\nprefix = "/a/"\nprogress = "/b/"\nprogress_url = "http://orders-7f/"\n',
            "lockdoctor.toml line 4: progress and progress_url are mutually exclusive. Remove one",
        ),
        (
            '[[prefix]]\nprefix = "/a/"\nmax_hold = 5\n',
            (
                "lockdoctor.toml line 3: max_hold: has no unit;"
                ' write "5s" for seconds, "5m" for minutes'
            ),
        ),
        (
            '[[prefix]]\nprefix = "/a/"\nmax_ttl = "-1s"\n',
            "lockdoctor.toml line 3: max_ttl: '-1s' is negative; write a duration like 90s.",
        ),
        (
            '[[prefix]]\nprefix = "/a/"\nmax_hold = "2h"\ncritical_hold = "1h"\n',
            "lockdoctor.toml line 4: critical_hold must not be shorter than max_hold",
        ),
        (
            '[[prefix]]\nprefix = "/a/"\nkind = "unknown"\n',
            "lockdoctor.toml line 3: kind: must be one of lock, election, registration, ignore",
        ),
        (
            "\n\npile_up = 0\n",
            "lockdoctor.toml line 3: pile_up: must be a positive integer",
        ),
        (
            "\n\npile_up = true\n",
            "lockdoctor.toml line 3: pile_up: must be a positive integer",
        ),
        (
            '# hello\n[[prefix]]\nkind = "lock"\n',
            "lockdoctor.toml line 2: a [[prefix]] needs exactly one of prefix and prefix_hex.",
        ),
        (
            '[[prefix]]\nprefix = "/a"\nprefix_hex = "2f"\n',
            "lockdoctor.toml line 1: a [[prefix]] needs exactly one of prefix and prefix_hex.",
        ),
        (
            '[[prefix]]\nprefix = "/a"\n[[prefix]]\nprefix_hex = "2f61"\n',
            "lockdoctor.toml line 3: duplicate [[prefix]] for this prefix.",
        ),
        (
            '[[prefix]]\nprefix_hex = "2f6"\n',
            ('lockdoctor.toml line 2: prefix_hex: must be pairs of hex digits, like "2f6d79"'),
        ),
        (
            "[[prefix]]\nprefix = 7\n",
            'lockdoctor.toml line 2: prefix: must be a string in quotes, like "/my-lock/"',
        ),
        (
            '[prefix]\nprefix = "/a/"\n',
            "lockdoctor.toml line 1: prefix must be an array of tables. Write [[prefix]] in",
        ),
        (
            "connection = 1\n",
            "lockdoctor.toml line 1: connection must be a table. Write [connection] above",
        ),
        (
            "[clusters]\nprod = 1\n",
            "lockdoctor.toml line 2: prod must be a table. Write [clusters.prod] above its keys.",
        ),
        (
            '[connection]\nendpoints = ""\n',
            (
                "lockdoctor.toml line 2: endpoints: must be a list of strings,"
                ' like ["10.0.0.1:2379", "10.0.0.2:2379"]'
            ),
        ),
        (
            "[clusters.a]\ncacert = 1\n",
            "lockdoctor.toml line 2: cacert: must be a non-empty string in quotes",
        ),
        (
            '[clusters.a]\nuser = "ops:hunter2"\n',
            (
                "lockdoctor.toml line 2: user: must not contain a password."
                " Put the password in a file and set password_file"
            ),
        ),
        (
            "[connection]\nuser = \n",
            "lockdoctor.toml is not valid TOML: Invalid value (at line 2, column 8)",
        ),
    ],
)
def test_invalid_config_error_gives_line_and_fix(tmp_path: Path, text: str, message: str) -> None:
    assert config_error(tmp_path, text).startswith(message)


@pytest.mark.parametrize("secret", ['password = "hunter2"', 'user = "ops:hunter2"'])
def test_misplaced_password_is_hidden_in_error(tmp_path: Path, secret: str) -> None:
    assert "hunter2" not in config_error(tmp_path, f"[connection]\n{secret}\n")


def test_invalid_progress_url_is_hidden_in_error(tmp_path: Path) -> None:
    for url in ("ftp://a/?token=hunter2", "http://ops:hunter2/@a/", "http://a b/hunter2"):
        text = f'[[prefix]]\nprefix = "/a/"\nmax_stall = "1m"\nprogress_url = "{url}"\n'
        message = config_error(tmp_path, text)
        assert message.startswith("lockdoctor.toml line 4: progress_url: must be a URL, like")
        assert "hunter2" not in message


REMEDIATION_CONFIG = """\
[[prefix]]
prefix = "/jobs/"
treat = "release"
treat_min_held = "30m"
"""


def test_remediation_rule_is_opt_in_and_has_defaults(tmp_path: Path) -> None:
    (table,) = read_config(a_file(tmp_path, REMEDIATION_CONFIG)).tables
    more = "treat_min_runs = 2\ntreat_max_per_run = 4\ntreat_max_per_day = 9\n"
    (busy,) = read_config(a_file(tmp_path, REMEDIATION_CONFIG + more)).tables
    (other,) = read_config(a_file(tmp_path, '[[prefix]]\nprefix = "/jobs/"\n')).tables

    assert table == ConfigTable(b"/jobs/", {}, TreatSettings(how=Action.RELEASE, min_held_s=1800.0))
    assert busy.remediation == TreatSettings(
        how=Action.RELEASE, min_held_s=1800.0, min_runs=2, max_per_run=4, max_per_day=9
    )
    assert other.remediation is None


@pytest.mark.parametrize(
    ("change", "line", "message"),
    [
        (("release", "undo"), 3, "treat: must be one of revoke, release, quarantine"),
        (('treat = "release"\n', ""), 3, "treat_min_held has no effect without treat"),
        (('treat_min_held = "30m"', ""), 3, "treat needs a minimum hold time"),
        (('"/jobs/"', '""'), 3, "treat cannot apply to all keys"),
        (('"30m"', "30"), 4, 'treat_min_held: has no unit; write "30s" for seconds, "30m"'),
        (('"30m"', "true"), 4, "treat_min_held: must be a duration in quotes"),
        (
            ('"30m"', '"30m"\nmax_hold = "31m"'),
            4,
            "treat_min_held must not be shorter than max_hold",
        ),
        (('"30m"', '"30m"\ntreat_min_runs = 0'), 5, "treat_min_runs: must be a positive"),
        (('"30m"', '"30m"\nkind = "election"'), 3, "treat only applies to locks"),
        (('"30m"', '"30m"\ntreat_max_per_day = 0'), 5, "treat_max_per_day: must be a positive"),
        (("treat_min_held", "treat_min_hold"), 4, 'unknown key "treat_min_hold". Did you mean'),
    ],
)
def test_invalid_remediation_rule_is_rejected_with_line(
    tmp_path: Path, change: tuple[str, str], line: int, message: str
) -> None:
    error = config_error(tmp_path, REMEDIATION_CONFIG.replace(*change))

    assert error.startswith(f"lockdoctor.toml line {line}: {message}")


@pytest.mark.parametrize(
    "encoding", ["utf-8-sig", "utf-16", "utf-8"], ids=["mark", "PowerShell", "plain"]
)
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"], ids=["Unix", "Windows", "old Mac"])
def test_bom_and_line_endings_do_not_affect_config_or_password_file(
    tmp_path: Path, encoding: str, end: str
) -> None:
    file, secret = tmp_path / "lockdoctor.toml", tmp_path / "pw"
    file.write_bytes(FULL_CONFIG.replace("\n", end).encode(encoding))
    secret.write_bytes(f"p\u00e4ss{end}".encode(encoding))
    settings = build_connection_settings([{"user": "ops", "password_file": str(secret)}], None)

    assert read_config(file) == read_config(a_file(tmp_path, FULL_CONFIG))
    assert settings.password == "p\u00e4ss"


@pytest.mark.parametrize(
    ("table", "given", "meant"),
    [
        ("[[prefix]]", 'prefix = "/a/"\nkind = "Lock"', 'prefix = "/a/"\nkind = "lock"'),
        ("", 'pile_up = "70"', "pile_up = 70"),
        ("[[prefix]]", 'prefix = "/a/"\nmax_hold = "5 min"', 'prefix = "/a/"\nmax_hold = "5m"'),
        ("[connection]", 'endpoints = "a:1, b:2"', 'endpoints = ["a:1", "b:2"]'),
        ("", 'pile_up = "070"', "pile_up = 70"),
        ("[connection]", 'insecure_transport = "f"', "insecure_transport = false"),
        ("[connection]", 'insecure_transport = "false"', "insecure_transport = false"),
        (
            "[[accept]]",
            'lock = "/a"\nreason = "x"\nverdict = "Leaked lock"\nuntil = "2026-03-31"',
            'lock = "/a"\nreason = "x"\nverdict = "leaked-lock"\nuntil = 2026-03-31',
        ),
    ],
)
def test_unambiguous_variants_equal_documented_form(
    tmp_path: Path, table: str, given: str, meant: str
) -> None:
    config = read_config(a_file(tmp_path, f"{table}\n{given}\n"))

    assert config == read_config(a_file(tmp_path, f"{table}\n{meant}\n"))


@pytest.mark.parametrize("end", ["", "\n"])
@pytest.mark.parametrize(
    "line",
    [
        "max_hold = 5m",
        "max_hold: 5 min",
        'max_hold = "5m',
        "max_hold = \u201c5m\u201d",
        "[connection",
        'endpoints = ["a:1"',
        "password = hunter2",
    ],
)
def test_toml_syntax_error_names_the_line_without_quoting_it(
    tmp_path: Path, line: str, end: str
) -> None:
    message = config_error(tmp_path, f'[[prefix]]\nprefix = "/a/"\n{line}{end}')

    assert "is not valid TOML" in message
    assert "(at line 3, " in message
    assert "hunter2" not in message


def test_tilde_is_expanded_in_paths(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """No shell expands ~ in a config file, in --cacert=~/ca.pem or in a systemd unit."""
    monkeypatch.setenv("HOME", "/home/ops")
    file = a_file(tmp_path, 'history = "~/locks.sqlite3"\n[connection]\ncacert = "~/ca.pem"\n')

    assert read_config(file).history == Path("/home/ops/locks.sqlite3")
    assert read_config(file).connection == {"cacert": "/home/ops/ca.pem"}
    assert settings_from_environment({"ETCDCTL_CACERT": "~/ca.pem"}) == {
        "cacert": "/home/ops/ca.pem"
    }
    assert find_config(Path("~/locks.toml"), {}) == Path("/home/ops/locks.toml")


def test_missing_or_non_utf8_file_is_rejected(tmp_path: Path) -> None:
    binary = tmp_path / "binary.toml"
    binary.write_bytes(b"# \xc3\xa9\n# \xe9\n")

    with pytest.raises(ConfigError, match=r"Cannot read .*nowhere.toml: no such file"):
        read_config(tmp_path / "nowhere.toml")
    with pytest.raises(ConfigError, match=r"binary.toml: line 2 is not UTF-8 text"):
        read_config(binary)


def test_unknown_cluster_error_lists_configured_clusters(tmp_path: Path) -> None:
    config = read_config(a_file(tmp_path, '[clusters.a]\nuser="x"\n[clusters.b]\nuser="x"\n'))

    with pytest.raises(ConfigError, match=r"has no cluster 'c'. Configured clusters: a, b.$"):
        config.cluster("c")
    with pytest.raises(ConfigError, match=r"--cluster c needs a config file"):
        read_config(None).cluster("c")


def test_config_search_order_is_flag_variable_cwd_xdg(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    work, xdg, home = tmp_path / "work", tmp_path / "xdg", tmp_path / "home"
    for directory in (work, xdg / "lockdoctor", home / ".config" / "lockdoctor"):
        directory.mkdir(parents=True)
    monkeypatch.chdir(work)
    environ = {"HOME": str(home), "XDG_CONFIG_HOME": str(xdg)}

    assert find_config(None, environ) is None
    in_home = a_file(home / ".config" / "lockdoctor", "")
    assert find_config(None, {"HOME": str(home)}) == in_home
    in_xdg = a_file(xdg / "lockdoctor", "")
    assert find_config(None, environ) == in_xdg
    a_file(work, "")
    assert find_config(None, environ) == Path("lockdoctor.toml")
    environ["LOCKDOCTOR_CONFIG"] = "named.toml"
    assert find_config(None, environ) == Path("named.toml")
    assert find_config(Path("flag.toml"), environ) == Path("flag.toml")


def test_inaccessible_config_directory_is_skipped(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`sudo -u` keeps HOME, so the directory may belong to another user."""

    def denied(path: Path, **_: object) -> None:
        raise PermissionError(13, "Permission denied", str(path))

    monkeypatch.chdir(tmp_path)
    Path("lockdoctor.toml").touch()
    with monkeypatch.context() as patch:
        patch.setattr("os.stat", denied)
        found = find_config(None, {"HOME": str(tmp_path)})

    assert found is None


def test_accepting_verdict_that_is_not_a_finding_is_rejected(tmp_path: Path) -> None:
    text = config_error(tmp_path, '[[accept]]\nlock = "/a"\nverdict = "healthy"\n')

    assert text.startswith("lockdoctor.toml line 3: verdict: must be one of deadlock, ")
    assert "idle-session" not in text


RECIPE = """\
[[recipe]]
name = "jobs"
match = "/jobs/{lock}/{lease:hex}"
kind = "lock"
"""


def test_custom_recipes_precede_built_in_ones_in_file_order(tmp_path: Path) -> None:
    more = RECIPE.replace('"jobs"', '"more"').replace("/jobs/", "/more/")
    config = read_config(a_file(tmp_path, RECIPE + more))

    assert [recipe.name for recipe in config.recipes] == ["jobs", "more"]
    assert [recipe.name for recipe in config.registry.in_order[:2]] == ["jobs", "more"]
    assert read_config(None).registry is load_built_in_recipes()


@pytest.mark.parametrize(
    ("change", "line", "message"),
    [
        (("lease:hex", "lease"), None, ""),
        (("{lock}", "{lock"), 3, "match: unmatched brace. A placeholder is {name} or"),
        (('"lock"', '"job"'), 4, "kind: must be one of lock, election, registration, data"),
        (('kind = "lock"', ""), 1, "each [[recipe]] needs a kind: one of lock, election"),
        (('"jobs"', '"mutex"'), 2, "name: a recipe named 'mutex' already exists."),
        (("match", "mach"), 3, 'unknown key "mach". Did you mean match?'),
        (('"lock"', '"lock"\nwaiters = false'), 5, "waiters: false contradicts holder"),
    ],
)
def test_invalid_recipe_is_rejected_with_line(
    tmp_path: Path, change: tuple[str, str], line: int | None, message: str
) -> None:
    text = RECIPE.replace(*change)
    if line is None:
        assert len(read_config(a_file(tmp_path, text)).recipes) == 1
        return

    assert config_error(tmp_path, text).startswith(f"lockdoctor.toml line {line}: {message}")
    assert config_error(tmp_path, RECIPE + RECIPE).startswith(
        "lockdoctor.toml line 6: name: a recipe"
    )
