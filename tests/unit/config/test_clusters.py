"""A [[lock]] that names a cluster applies to that cluster alone."""

from pathlib import Path

import pytest

from lockdoctor.config.clusters import find_table_scope, select_cluster
from lockdoctor.config.file import read_config
from lockdoctor.errors import ConfigError
from lockdoctor.options.run import ScanFlags
from lockdoctor.scan.prepare import prepare_run
from lockdoctor.scan.request import ScanMode

FILE = """
[connection]
endpoints = ["dev:2379"]
[clusters.staging]
endpoints = ["http://s1:2379", "http://s2:2379"]
[clusters.prod]
endpoints = ["p1"]
[[lock]]
name = "/export"
max_hold = "6h"
max_wait = "7h"
[[lock]]
cluster = "staging"
name = "/export"
max_hold = "10m"
[[lock]]
cluster = ""
name = "/export"
max_hold = "1m"
"""


def read(tmp_path: Path, text: str = FILE):
    (tmp_path / "lockdoctor.toml").write_text(text)
    return read_config(tmp_path / "lockdoctor.toml")


@pytest.mark.parametrize(
    ("options", "environ", "limit_s"),
    [
        ({"cluster": "staging"}, {}, 600),
        ({"cluster": "prod"}, {}, 21600),
        ({"cluster": "prod"}, {"ETCDCTL_ENDPOINTS": "s1:2379"}, 21600),
        ({"endpoints": "s2:2379"}, {}, 600),
        ({}, {"ETCDCTL_ENDPOINTS": "https://P1:2379"}, 21600),
        ({"endpoints": "s2:2380"}, {}, 60),
        ({}, {}, 60),
    ],
)
def test_table_applies_to_the_cluster_that_the_name_or_the_endpoints_select(
    tmp_path, options, environ, limit_s
):
    config = select_cluster(read(tmp_path), ScanFlags(**options), environ)
    thresholds = config.build_policy({}).thresholds_for(b"/export")

    assert (thresholds.max_hold_s, thresholds.max_wait_s) == (limit_s, 7 * 3600)


def test_scan_gets_the_tables_of_its_cluster(tmp_path):
    run = prepare_run(ScanFlags(cluster="staging", prefix=["/"]), ScanMode.SCAN, read(tmp_path))

    assert run.policy.thresholds_for(b"/export").max_hold_s == 600


def test_table_of_an_unknown_cluster_is_rejected_with_its_line(tmp_path):
    with pytest.raises(ConfigError, match=r"line 13: .* Did you mean .?staging"):
        read(tmp_path, FILE.replace('cluster = "staging"', 'cluster = "stagign"'))


TWO_ROLES = f"""{FILE}
[clusters.prod-reader]
endpoints = ["p1"]
[[lock]]
cluster = "prod"
name = "/backup"
max_hold = "3h"
[[lock]]
cluster = "prod-reader"
name = "/backup"
max_hold = "1h"
"""


def test_endpoints_that_two_clusters_list_get_the_tables_of_both(tmp_path):
    config, flags = read(tmp_path, TWO_ROLES), ScanFlags(endpoints="p1:2379")

    policy = select_cluster(config, flags, {}).build_policy({})

    assert policy.thresholds_for(b"/export").max_hold_s == 6 * 3600  # not that of cluster = ""
    assert policy.thresholds_for(b"/backup").max_hold_s == 3 * 3600
    assert find_table_scope(config, flags, {}) == "prod"


@pytest.mark.parametrize(
    ("cluster", "endpoints", "limit_s"),
    [("staging", "p1", 21600), ("staging", "s1", 600), ("staging", "s3", 600)],
)
def test_endpoints_of_another_cluster_win_over_the_name(tmp_path, cluster, endpoints, limit_s):
    config = select_cluster(read(tmp_path), ScanFlags(cluster=cluster, endpoints=endpoints), {})

    assert config.build_policy({}).thresholds_for(b"/export").max_hold_s == limit_s
