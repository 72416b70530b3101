"""The config, the history and the arguments with which a command runs in a scene."""

import functools
import re
import tempfile
from pathlib import Path

from lockdoctor.commands.revoke import runner
from lockdoctor.history.sqlite_store import open_history
from tests.support.factories.history import a_clock

TREAT = 'treat = "{}"\ntreat_min_held = {}\ntreat_min_runs = 2\ntreat_max_per_run = 9\n'
CHECKS = 4
CHECK_INTERVAL_S = 20
REPEAT_INTERVAL_S = 180
DOUBTFUL = "--verdict suspect --verdict blocking --verdict no-lease"


@functools.cache
def read_empty_history():
    """Return the bytes of a new history. Creating one takes a third of a command's time."""
    with tempfile.TemporaryDirectory() as directory:
        with open_history(Path(directory, "history"), a_clock()):
            pass
        return Path(directory, "history").read_bytes()


def build_config(scene, *, treats, how="revoke"):
    """Return a scene's config file, with the settings for --treat if `treats` is true."""
    limit = re.match(r"max_hold = (.*)", scene.settings)
    treat = TREAT.format(how, limit[1] if limit else '"3s"') if treats else ""
    return f'{scene.top}[[prefix]]\nprefix = "{scene.prefix}"\n{treat}{scene.settings}\n'


def fill_in(command, scene, clients):
    lease = f"{next(iter(clients.letters), 0x694DA2B1945DBCFF):016x}"
    for word, value in (("NAME", scene.name), ("KEY", scene.key), ("PREFIX", scene.prefix)):
        command = command.replace(word, value)
    for lease_id, letter in list(clients.letters.items())[:3]:
        command = re.sub(rf"/{letter}\b", f"/{lease_id:016x}", command)
    return command.replace("LEASE", lease)


def spy_on_plans(patch, plans):
    """Append each plan that `revoke` shows to `plans`."""
    render = runner.render_revoke_plan

    def record(plan, *args, **options):
        plans.append(plan)
        return render(plan, *args, **options)

    patch.setattr(runner, "render_revoke_plan", record)
