"""
What the real commands decide and delete in each scene, compared with the record beside this file.

A line gives a command, who runs it, and the result:

    allow       It is planned. A prompt confirms all such targets with one answer.
    ask         A prompt asks about it alone. Here, the answer is always yes.
    choose      A prompt asks which write to use. Here, the answer is always the key-only one.
    refuse      It was selected and refused, above all for the reason that follows.
    leave       It has a finding, but is left alone, for the reason that follows.
    nothing     The command did not select or list anything.
"""

import re
import tempfile
from functools import partial
from pathlib import Path

import pytest

from lockdoctor.remediation import prompt
from lockdoctor.remediation.plan.serialization import plan_to_json
from tests.golden.decisions.commands import (
    CHECK_INTERVAL_S,
    CHECKS,
    DOUBTFUL,
    REPEAT_INTERVAL_S,
    build_config,
    fill_in,
    read_empty_history,
    spy_on_plans,
)
from tests.golden.decisions.cycle_kinds import CYCLE_KINDS
from tests.golden.decisions.scenes import SCENES, SESSION_SCENES, Clients
from tests.golden.decisions.sequences import SEQUENCES
from tests.golden.decisions.session_kinds import SESSION_KINDS
from tests.support.approval import Approval
from tests.support.commands.incident import open_incident
from tests.support.fakes.key_writer import FakeKeyWriter

pytestmark = pytest.mark.slow

ASKED, SAVED = ("prompt", "--yes"), ("prompt", "--yes", "--plan")
LOCK_COMMANDS = {
    "revoke NAME": SAVED,
    "revoke NAME --force": SAVED,
    "revoke NAME --kind lock": ASKED,
    f"revoke NAME {DOUBTFUL}": ASKED,
    "revoke NAME --how release": ASKED,
    "revoke NAME --how quarantine": ("--yes",),
    "revoke NAME --include-outside-keys": ASKED,
    "revoke NAME --include-outside-keys --max-keys 20": ("--yes",),
    "revoke NAME --min-held 1h": ("--yes",),
    "revoke LEASE": ASKED,
    "revoke --lock-key KEY --kind lock --force": ASKED,
    "revoke -p PREFIX": SAVED,
    "revoke -p PREFIX --force": ASKED,
    "revoke -p PREFIX --kind lock": ASKED,
    f"revoke -p PREFIX {DOUBTFUL}": ASKED,
    f"revoke -p PREFIX --kind lock {DOUBTFUL}": ASKED,
    "revoke -p PREFIX --verdict suspected-leak": ("--yes",),
    "revoke -p PREFIX --how release": ("--yes",),
    "revoke -p PREFIX --whole-prefix": ASKED,
    "check": ("--treat",),
    "check --kind lock": ("--treat",),
}
"""Each command, and who runs it. --plan includes the --from-plan that executes the plan."""
SESSION_COMMANDS = {
    "revoke --sessions": SAVED,
    "revoke --sessions --force": ASKED,
    "revoke --sessions --how release": ("--yes",),
    "revoke LEASE": ASKED,
    "revoke LEASE --force": ASKED,
    "check": ("--treat",),
}
REPEATED_COMMANDS = (
    ("revoke", "revoke --yes --how {}"),
    ("release", "revoke --yes --how {}"),
    ("revoke", "revoke --yes --how {} --max 1"),
    ("revoke", "check --treat"),
    ("release", "check --treat"),
)
"""The action, for --how or `treat`, and the command of each sequence."""
REPEATS = 8
HOWS = ("", " --how revoke", " --how release")
SCRIPTS = (
    *(
        (f"revoke {targets}{force}{how}", "--yes")
        for targets in ("NAME", "LEASE", "-p PREFIX")
        for force in ("", " --force")
        for how in HOWS
    ),
    *((f"revoke -p PREFIX --whole-prefix{how}", "--yes") for how in HOWS),
    ("revoke -p PREFIX --whole-prefix --force --how release", "--yes"),
    ("revoke NAME --force --include-outside-keys", "--yes"),
    *((f"revoke {targets}", "--plan") for targets in ("NAME", "NAME --how revoke", "-p PREFIX")),
    *(("check", f"--treat {how}") for how in ("revoke", "release")),
)
"""The scripts that run in each kind of session, on a new etcd and on a compacted one."""
CYCLE_SCRIPTS = (
    *((f"revoke NAME{flags}", "--yes") for flags in ("", " --force", " --force --how release")),
    *((f"revoke -p PREFIX{how}", "--yes") for how in HOWS),
    ("check", "--treat release"),
)
"""The same for each kind of cycle. They are fewer, because a long queue is slow to simulate."""
SCRIPT_SCENES = SESSION_KINDS | CYCLE_KINDS


def decide(directory, capfd, scene, command, who, *, is_compacted=False):
    """Run a command in a scene of its own, and describe the result."""
    plans, writes = [], []
    who, _, treat = who.partition(" ")
    with open_incident(directory, capfd) as incident, pytest.MonkeyPatch.context() as patch:
        clients, cluster = Clients(incident.cluster), incident.cluster
        Path("lockdoctor.toml").write_text(
            build_config(scene, treats=who == "--treat", how=treat or "revoke")
        )
        Path("history.sqlite3").write_bytes(read_empty_history())
        scene.start(clients)
        if is_compacted:
            clients.put("/other", "a later write")
            cluster.compact()
        if scene.is_scanned_first:
            incident.run(f"scan {scene.prefix}")
        spy_on_plans(patch, plans)
        spy_on_writes(patch, writes)
        patch.setattr(prompt, "ask", lambda *_: prompt.Answer.CONFIRM)
        line = fill_in(f"{command} {scene.flags}", scene, clients)
        if who == "--treat":
            for _ in range(CHECKS):
                incident.run(re.sub(r"--(window|max) \S+", "", line) + " --treat")
                cluster.clock.advance(CHECK_INTERVAL_S)
        elif who == "--plan":
            incident.run(f"{line} --plan plan.json")
            if incident.status == 0:
                address = "".join(re.findall(r"--endpoints \S+", line))
                incident.run(f"revoke --from-plan plan.json --yes {address}")
        else:
            incident.run(*((line, "") if who == "prompt" else (f"{line} --yes",)))
    assert incident.status != 2 or who == "--treat", "the scene's config or the command is invalid"
    parts = [*describe_plan(plans[0])] if plans else []
    parts += summarize(writes)
    if who != "--treat":
        parts.append(f"exit {incident.status}")
    return with_letters("; ".join(parts), clients)


def summarize(writes):
    """Join the writes of each kind, in their order."""
    by_verb = {}
    for verb, subject in writes:
        by_verb.setdefault(verb, []).append(subject)
    return [" ".join([verb, *subjects]) for verb, subjects in by_verb.items()] or ["no write"]


def spy_on_writes(patch, writes):
    """Record each write that takes effect."""
    act = FakeKeyWriter._act

    def record(writer, step, action):
        touched, leases = len(writer.touched), writer._cluster.lease_ids
        effect = act(writer, step, action)
        keys = [key.key.decode() for _, key in writer.touched[touched:]]
        if keys:
            shown = f"{len(keys)} keys" if keys[3:] else " ".join(keys)
            writes.append(("moved" if step == "move" else "deleted", shown))
        writes.extend(("revoked", f"{lease:016x}") for lease in leases - writer._cluster.lease_ids)
        return effect

    patch.setattr(FakeKeyWriter, "_act", record)


def describe_plan(plan):
    asked = [target for target in plan.offered if not target.question]
    open_choices = [target for target in plan.offered if target.question]
    for word, targets in (("allow", plan.targets), ("ask", asked), ("choose", open_choices)):
        if targets:
            yield " ".join([word, *map(name_target, targets)])
    document = plan_to_json(plan)
    for refusal in document["refused"]:
        yield f"refuse {refusal['key'] or refusal['lease']} ({refusal['reasons'][0]['kind']})"
    for lock in document["left_alone"]:
        yield f"leave {lock['key']} ({lock['reason']['kind']})"
    if not (plan.targets or plan.offered or plan.refused or plan.left_alone):
        yield "nothing"


def name_target(target):
    return target.holds[0].key.decode() if target.holds else f"{target.lease_id:016x}"


def with_letters(text, clients):
    for lease_id, letter in clients.letters.items():
        text = text.replace(f"{lease_id:016x}", letter)
    return text


def describe_scene(scene):
    settings = "; ".join(scene.settings.splitlines())
    top = scene.top.replace("\n", "; ")
    return [
        scene.start.__doc__,
        f"{top}[[prefix]] {scene.prefix}; {settings} {scene.flags}".strip("; "),
    ]


def show_command(command, scene):
    shown = command.replace("NAME", scene.name).replace("KEY", scene.key)
    return shown.replace("PREFIX", scene.prefix).replace("LEASE", "A")


def record_scene(directory, capfd, scene, commands):
    lines = describe_scene(scene)
    for command, callers in commands.items():
        results = {}
        for who in callers:
            result = decide(tempfile.mkdtemp(dir=directory), capfd, scene, command, who)
            results.setdefault(result, []).append(who)
        lines.append(f"\n{show_command(command, scene)}")
        lines += [f"  {', '.join(who) + ':':<23}{result}" for result, who in results.items()]
    return "\n".join(lines) + "\n"


@pytest.mark.parametrize("name", [*SCENES, *SESSION_SCENES])
def test_decisions_match_the_record(name, tmp_path, capfd, pytestconfig):
    scene = SCENES.get(name) or SESSION_SCENES[name]
    commands = LOCK_COMMANDS if name in SCENES else SESSION_COMMANDS

    record = record_scene(tmp_path, capfd, scene, commands)

    Approval(Path(__file__).parent, pytestconfig).require({name: record})


@pytest.mark.parametrize("name", SCRIPT_SCENES)
def test_scripts_on_new_and_compacted_etcds_match_the_record(name, tmp_path, capfd, pytestconfig):
    scene = SCRIPT_SCENES[name]
    lines = describe_scene(scene)

    for command, who in CYCLE_SCRIPTS if name in CYCLE_KINDS else SCRIPTS:
        run = partial(decide, capfd=capfd, scene=scene, command=command, who=who)
        new = run(tempfile.mkdtemp(dir=tmp_path))
        compacted = run(tempfile.mkdtemp(dir=tmp_path), is_compacted=True)
        lines.append(f"\n{show_command(command, scene)} {who}")
        results = {"both": new} if new == compacted else {"new": new, "compacted": compacted}
        lines += [f"  {etcd + ':':<11}{result}" for etcd, result in results.items()]

    record = "\n".join(lines) + "\n"
    Approval(Path(__file__).parent, pytestconfig).require({f"scripts/{name}": record})


def repeat_command(directory, capfd, scene, how, command):
    """Run a command at intervals in one scene, and yield a line for each run."""
    plans, writes = [], []
    with open_incident(directory, capfd) as incident, pytest.MonkeyPatch.context() as patch:
        clients = Clients(incident.cluster)
        table = f'[[prefix]]\nprefix = "{scene.prefix}"\ntreat = "{how}"\ntreat_min_held = "5m"\n'
        Path("lockdoctor.toml").write_text(table + scene.settings)
        scene.start(clients)
        spy_on_plans(patch, plans)
        spy_on_writes(patch, writes)
        for number in range(REPEATS):
            incident.run(command)
            parts = [*(describe_plan(plans.pop()) if plans else ()), *summarize(writes)]
            minute = number * REPEAT_INTERVAL_S // 60
            yield with_letters(f"  {minute:>2}m: {'; '.join(parts)}", clients)
            writes.clear()
            incident.cluster.clock.advance(REPEAT_INTERVAL_S - incident.took_s)


@pytest.mark.parametrize("name", SEQUENCES)
def test_repeated_commands_match_the_record(name, tmp_path, capfd, pytestconfig):
    scene = SEQUENCES[name]
    lines = describe_scene(scene)

    for how, template in REPEATED_COMMANDS:
        command = template.format(how)
        lines.append(
            f'\n{command}, with treat = "{how}"' if "--treat" in command else f"\n{command}"
        )
        lines += repeat_command(tempfile.mkdtemp(dir=tmp_path), capfd, scene, how, command)

    Approval(Path(__file__).parent, pytestconfig).require({name: "\n".join(lines) + "\n"})


def test_every_record_has_a_scene(pytestconfig):
    Approval(Path(__file__).parent, pytestconfig).require_no_others(
        {*SCENES, *SESSION_SCENES, *SEQUENCES, *(f"scripts/{name}" for name in SCRIPT_SCENES)}
    )
