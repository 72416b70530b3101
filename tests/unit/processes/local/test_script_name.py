"""The name of what an interpreter runs, and the arguments that must never be taken for it."""

import subprocess
import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.processes.local import procfs
from lockdoctor.processes.local.script_name import find_script_name

COMMANDS = {
    "/srv/venv/bin/python /srv/reports.py": "reports.py",
    "python3.13t -u -X secret -Wsecret /srv/billing/main.py": "billing/main.py",
    "python3 ../main.py": "main.py",
    "python3 -um shop.worker": "shop.worker",
    "pypy3 -mcelery": "celery",
    "python3 -c secret": None,
    "python3 -ucsecret": None,
    "python3 - secret": None,
    "python3 --new secret": None,
    "java -Dpassword=secret -jar -Xmx1g /opt/pay-1.2.jar": "pay-1.2.jar",
    "java -cp secret.jar --add-opens secret com.shop.Settlement": "com.shop.Settlement",
    "java --enable-preview --source 21 src/Settlement.java": "Settlement.java",
    "java -p secret -m shop.pay/shop.Main": "shop.pay",
    "java --module=shop.pay": "shop.pay",
    "java @/etc/arguments secret": None,
    "java --new secret": None,
    "node -r ./secret.js --enable-source-maps notify.mjs": "notify.mjs",
    "nodejs --max-old-space-size=512 /usr/bin/notify": "notify",
    "node --title secret": None,
    "node --eval=1 secret.js": None,
    "node -e secret.js": None,
    "node - secret.js": None,
    "node .": None,
    "node TOKEN=secret": None,
    "worker: secret": None,
}


@pytest.mark.parametrize(("command", "name"), COMMANDS.items())
def test_script_is_named_only_if_it_cannot_be_another_argument(command, name):
    assert find_script_name(command.split()) == name


@given(
    st.sampled_from(list(COMMANDS)),
    st.lists(st.sampled_from(["-m", "-jar", "--", "secret.js", "secret.py"]) | st.text()),
)
def test_arguments_of_the_program_change_nothing(command, arguments):
    assert find_script_name([*command.split(), *arguments]) == COMMANDS[command]


@pytest.mark.parametrize("command", ["", "python3", "python3 -m", "java -cp", "node -r"])
def test_incomplete_command_has_no_script(command):
    assert find_script_name(command.split()) is None


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
def test_process_is_named_with_its_script_and_no_other_argument(tmp_path):
    (tmp_path / "reports.py").write_text("print(flush=True); open(0).read()")
    command = [sys.executable, tmp_path / "reports.py", "s3cret"]

    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child:
        child.stdout.readline()
        process = procfs.identify(child.pid)

    assert process.name == f"{process.program} reports.py (pid {child.pid})"
    assert "s3cret" not in repr(process)
