"""The prefixes, the login and the cron line for each kind of run and of existing setup."""

import pytest

from lockdoctor.commands.init.plan import Line, Login, Plan, Selection, Setup, plan_setup

ALL, SLASH, PAY, JOBS, LOCK = (b"",), (b"/",), (b"/pay/",), (b"/jobs/",), (b"/jobs/a/",)

# The run.
BARE = {"selection": Selection.NOTHING, "scanned": ALL}
BY_PREFIX = {"selection": Selection.PREFIXES, "scanned": JOBS}
BY_NAME = {"selection": Selection.LOCKS, "scanned": LOCK, "lock_prefixes": LOCK}
SCRIPT = BY_NAME | {"writes": True, "has_answers": True}
AFTER_REVOKE = BY_NAME | {
    "selection": Selection.FREED_LOCKS,
    "is_terminal": True,
    "has_answers": True,
    "has_freed_locks": True,
}
AS_ROOT = {"has_other_login": True}

# The setup.
NO_FILE = {"is_new_file": True}
CRON_FOR_PAY = {"configured": PAY, "checked": PAY}
CERTIFICATE = CRON_FOR_PAY | AS_ROOT | {"has_only_certificate": True}
ONLY_SLASH = {"scanned": SLASH, "configured": SLASH}

CASES = {
    "bare, on a terminal": (BARE | NO_FILE | {"is_terminal": True}, Plan(line_prefixes=ALL)),
    "bare, in a script": (BARE | NO_FILE, Plan(initial=SLASH, line_prefixes=ALL)),
    "bare, again": (BARE | ONLY_SLASH | {"had_all_keys": True}, Plan(line_prefixes=ALL)),
    "bare, and a person chose /": (BARE | ONLY_SLASH, Plan(line_prefixes=SLASH)),
    "first prefix": (BY_PREFIX | NO_FILE, Plan(initial=JOBS, line_prefixes=JOBS)),
    "second team": (BY_PREFIX | CRON_FOR_PAY, Plan(line_prefixes=JOBS)),
    "second team with its own user": (
        BY_PREFIX | CRON_FOR_PAY | {"has_other_login": True, "denied": frozenset(JOBS)},
        Plan(line_prefixes=JOBS),
    ),
    "prefix with a freed lock, as root": (
        BY_PREFIX | AS_ROOT | {"has_freed_locks": True, "is_terminal": True},
        Plan(login=Login.CONFIG, asks_about_login=True, line_prefixes=JOBS),
    ),
    "team at a prompt, which says that its user is for cron": (
        BY_PREFIX
        | {"has_other_login": True, "has_freed_locks": True, "is_terminal": True}
        | {"is_login_for_cron": True, "denied": frozenset(JOBS)},
        Plan(line_prefixes=JOBS),
    ),
    "certificate that runs the checks": (
        SCRIPT | CERTIFICATE | {"denied": frozenset(LOCK)},
        Plan(login=Login.CONFIG, line=Line.DENIED, grants=LOCK),
    ),
    "certificate that only TLS needs": (
        SCRIPT | CERTIFICATE | {"denied": frozenset(LOCK + PAY)},
        Plan(offered=LOCK, is_certificate_for_tls=True, line=Line.NEW_LOCKS, line_prefixes=LOCK),
    ),
    "team's script with its own user, after a revoke": (
        BY_PREFIX | {"has_other_login": True, "has_freed_locks": True, "denied": frozenset(JOBS)},
        Plan(line_prefixes=JOBS),
    ),
    "script's first lock": (SCRIPT | NO_FILE, Plan(initial=LOCK, line_prefixes=LOCK)),
    "script's first lock, again": (
        SCRIPT | {"configured": LOCK, "checked": LOCK},
        Plan(line_prefixes=LOCK),
    ),
    "script started from a terminal": (
        AFTER_REVOKE | NO_FILE | {"writes": True},
        Plan(initial=LOCK, line_prefixes=LOCK),
    ),
    "freed, no file": (AFTER_REVOKE | NO_FILE, Plan(line_prefixes=LOCK)),
    "freed, no file, restricted role": (
        AFTER_REVOKE | NO_FILE | {"denied": frozenset(ALL)},
        Plan(initial=LOCK, line_prefixes=LOCK),
    ),
    "freed after a wider scan": (
        AFTER_REVOKE | NO_FILE | {"wider": JOBS},
        Plan(line_prefixes=JOBS),
    ),
    "freed, with a pattern": (
        AFTER_REVOKE | NO_FILE | {"lock_prefixes": JOBS},
        Plan(line_prefixes=JOBS),
    ),
    "no checks yet": (
        AFTER_REVOKE | AS_ROOT | {"configured": PAY},
        Plan(offered=LOCK, login=Login.CONFIG, line_prefixes=PAY + LOCK),
    ),
    "prefix declined": (
        AFTER_REVOKE | {"configured": PAY, "saved": PAY},
        Plan(offered=LOCK, line_prefixes=LOCK),
    ),
    "root scanned more than cron may": (
        AFTER_REVOKE | AS_ROOT | {"wider": ALL, "denied": frozenset(ALL)},
        Plan(login=Login.CONFIG, line_prefixes=LOCK),
    ),
    "cron may not read the lock": (
        AFTER_REVOKE | AS_ROOT | CRON_FOR_PAY | {"denied": frozenset(LOCK)},
        Plan(login=Login.CONFIG, line=Line.DENIED, grants=LOCK),
    ),
    "cron may read the lock, but not its pattern": (
        AFTER_REVOKE | CRON_FOR_PAY | {"lock_prefixes": JOBS, "denied": frozenset(JOBS)},
        Plan(line=Line.NEW_LOCKS, line_prefixes=LOCK, grants=JOBS),
    ),
    "after the grant for a pattern": (
        BY_PREFIX | CRON_FOR_PAY | {"lock_prefixes": JOBS},
        Plan(offered=JOBS, line=Line.NEW_LOCKS, line_prefixes=JOBS),
    ),
    "checks read other keys": (
        AFTER_REVOKE | CRON_FOR_PAY,
        Plan(offered=LOCK, line=Line.NEW_LOCKS, line_prefixes=LOCK),
    ),
    "only a scan read the lock": (
        SCRIPT | {"checked": PAY, "wider": ALL},
        Plan(line=Line.NEW_LOCKS, line_prefixes=LOCK),
    ),
    "checks read one of two locks": (
        AFTER_REVOKE | {"scanned": (b"/pay/a/", *LOCK), "checked": PAY},
        Plan(line=Line.NEW_LOCKS, line_prefixes=LOCK),
    ),
    "checks read the lock's directory": (
        AFTER_REVOKE | {"checked": JOBS, "wider": JOBS},
        Plan(line=Line.EXISTING, line_prefixes=JOBS),
    ),
    "the lock already has an extra line": (
        SCRIPT | {"configured": PAY + LOCK, "checked": PAY + LOCK},
        Plan(line=Line.EXISTING, line_prefixes=PAY + LOCK),
    ),
    "checks read the lock without a file": (
        AFTER_REVOKE | NO_FILE | {"checked": LOCK},
        Plan(login=Login.LINE_ONLY, line=Line.EXISTING, line_prefixes=LOCK),
    ),
    "that check was not from cron": (
        AFTER_REVOKE | {"checked": LOCK, "has_answers": False},
        Plan(line_prefixes=LOCK),
    ),
}


@pytest.mark.parametrize(("facts", "plan"), CASES.values(), ids=list(CASES))
def test_plan_only_adds_to_the_existing_setup(facts, plan):
    assert plan_setup(Setup(**facts)) == plan
