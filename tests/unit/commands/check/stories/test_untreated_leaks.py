"""The mail about a leak says why `check --treat` has not freed it."""

from pathlib import Path

import pytest

from lockdoctor.core.write_policy.reasons import TreatSkip
from tests.support.commands.incident import keys_of

LEAK, OTHER_LEAK = "/shop/wallet", "/stock/count"
LIMIT = 'max_hold = "2m"\n'
TREAT = f'[[prefix]]\nprefix = "/shop/"\n{LIMIT}treat = "release"\ntreat_min_held = "2m"\n'
DECLARED = f'{TREAT}[[lock]]\nname = "{LEAK}"\nkind = "lock"\n'
CRON_S = 300


@pytest.fixture
def cron(incident):
    """A function that runs four checks with a config, and returns their mails."""
    incident.run("list /other/")  # with an empty history, the first check would mail an UNKNOWN

    def run(config, flags="--treat"):
        Path("c.toml").write_text(config)
        printed = []
        for _ in range(4):
            incident.cluster.clock.advance(CRON_S)
            printed.append(incident.run(f"check --config c.toml --changes {flags}"))
        return list(filter(None, printed))

    return run


def test_leak_among_short_holds_is_mailed_once_with_the_setting_that_frees_it(incident, cron):
    for _ in range(5):
        incident.job(LEAK, None)
    incident.lock(LEAK)

    (mail,) = cron(TREAT)

    assert f"--treat skipped {LEAK}: {TreatSkip.NEVER_RELEASED.value}" in mail
    assert '[[lock]] with kind = "lock"' in mail
    assert keys_of(incident)
    cron(DECLARED)
    assert not keys_of(incident)


def test_each_leak_has_only_its_own_reason(incident, cron):
    incident.lock(LEAK)
    incident.lock(OTHER_LEAK)

    (mail,) = cron(f'{TREAT}[[prefix]]\nprefix = "/stock/"\n{LIMIT}')

    assert f"{OTHER_LEAK} is leaked" in mail
    assert mail.count("--treat skipped") == 1


def test_reminder_has_the_refusal_of_the_write_policy(incident, cron):
    session = incident.lock(LEAK)
    incident.cluster.put(b"/services/shop", b"10.0.0.1", session)
    config = DECLARED.replace('"release"', '"revoke"')

    *_, reminder = cron(f'{config}[notify]\nnotify_repeat = "2m"\n')

    (line,) = (line for line in reminder.splitlines() if "--treat skipped" in line)
    assert "/services/shop" in line


def test_check_without_treat_does_not_mention_it(incident, cron):
    incident.lock(LEAK)

    (mail,) = cron(TREAT, flags="")

    assert "--treat" not in mail
