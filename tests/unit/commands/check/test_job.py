"""Which command lines share a record of what was told."""

import os
import socket
from pathlib import Path

import pytest

from lockdoctor.commands.check.job import add_clusters, build_job, identify_job
from lockdoctor.commands.check.options import CheckFlags
from lockdoctor.config.file import find_config, read_config
from lockdoctor.files.history_location import DatabaseAddress

CONNECTION = '[connection]\nendpoints = ["ams1:2379", "ams2:2379"]\n'


def identify(environ=None, **fields):
    flags, environ = CheckFlags(**fields), environ or {}
    config = read_config(find_config(flags.config, environ))
    return add_clusters(build_job(flags, environ), flags, config, environ).clusters


@pytest.fixture(autouse=True)
def prod(tmp_path, monkeypatch):
    for name in ("staging", "prod"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "lockdoctor.toml").write_text(CONNECTION)
        monkeypatch.chdir(tmp_path / name)


@pytest.mark.parametrize(
    ("fields", "is_same"),
    [
        ({"max_hold_s": 60.0}, True),
        ({"endpoints": "http://ams2:2379,ams1"}, True),
        ({"config": Path("../staging/lockdoctor.toml")}, False),
        ({"prefix": ["/b/"]}, False),
        ({"endpoints": "fra1:2379"}, False),
        ({"environ": {"ETCDCTL_ENDPOINTS": "fra1:2379"}}, False),
    ],
)
def test_job_depends_on_config_cluster_and_prefixes_but_not_on_limits(fields, is_same):
    assert (identify(positional=["/a/"]) == identify(positional=["/a/"], **fields)) is is_same


def test_found_config_is_the_same_job_as_that_config_by_any_path():
    assert identify() == identify(config=Path("../prod/lockdoctor.toml"))


def test_first_config_that_init_writes_beside_a_complete_line_makes_no_new_job():
    line = {"positional": ["/a/"], "endpoints": "ams1:2379"}
    with_config = identify(**line)
    Path("lockdoctor.toml").unlink()

    assert identify(**line) == with_config


def test_clusters_of_one_name_in_two_found_configs_are_two_jobs(monkeypatch):
    ids = []
    for name in ("prod", "staging"):
        monkeypatch.chdir(f"../{name}")
        Path("lockdoctor.toml").write_text(f'[clusters.ams]\nendpoints = ["{name}:2379"]\n')
        ids.append(identify(positional=["/a/"], cluster="ams"))

    assert ids[0] != ids[1]


def test_same_line_in_another_directory_is_another_job(monkeypatch):
    in_prod, line_in_prod = identify(), build_job(CheckFlags(), {}).id
    monkeypatch.chdir("../staging")

    assert identify() != in_prod
    assert build_job(CheckFlags(), {}).id != line_in_prod


def test_new_prefix_table_or_target_of_a_link_makes_no_new_job():
    link = Path("link.toml")
    link.symlink_to("lockdoctor.toml")
    before = identify(config=link)
    Path("next.toml").write_text(f'{CONNECTION}[[prefix]]\nprefix = "/b/"\nmax_hold = "1h"\n')
    link.unlink()
    link.symlink_to("next.toml")

    assert identify(config=link) == before


def test_named_cluster_keeps_its_job_with_new_endpoints_and_among_all_clusters():
    Path("lockdoctor.toml").write_text('[clusters.ams]\nendpoints = ["ams1:2379"]\n')
    before = identify(cluster="ams")
    Path("lockdoctor.toml").write_text('[clusters.ams]\nendpoints = ["ams3:2379"]\n')

    assert identify(all_clusters=True) == before


@pytest.mark.parametrize(
    ("endpoint", "history", "is_same"),
    [
        ("127.0.0.1:2379", DatabaseAddress("postgresql://db/ops"), False),
        ("https://localhost", DatabaseAddress("postgresql://db/ops"), False),
        ("[::1]:2379", DatabaseAddress("postgresql://db/ops"), False),
        ("192.0.2.7:2379", DatabaseAddress("postgresql://db/ops"), True),
        ("127.0.0.1:2379", Path("history"), True),
    ],
)
def test_hosts_that_share_a_history_share_no_loopback_cluster(
    endpoint, history, is_same, monkeypatch
):
    ids = set()
    for host in ("a", "b"):
        monkeypatch.setattr(socket, "gethostname", lambda host=host: host)
        ids.add(identify_job(None, "local", [endpoint], [b"/a/"], history))

    assert (len(ids) == 1) is is_same


def test_config_from_a_pipe_is_left_for_the_check_to_read():
    reader, writer = os.pipe()
    os.write(writer, CONNECTION.encode())
    os.close(writer)
    flags = CheckFlags(config=Path(f"/dev/fd/{reader}"))
    try:
        build_job(flags, {})
        assert read_config(flags.config).connection
    finally:
        os.close(reader)
