"""CPU time grows linearly with the size of each kind of input file."""

import io
import time

import pytest

from lockdoctor.lint.engine import lint_sources
from lockdoctor.lint.source_files import Source
from lockdoctor.processes.addresses.client_addresses import PacketCapture
from lockdoctor.processes.addresses.etcd_log import EtcdLog
from lockdoctor.processes.pprof.pprof_parser import parse_dump
from tests.support.lint.go_source import HEAD
from tests.support.processes.dump_forms import FORMS, GROUPED
from tests.support.processes.inputs import ETHERNET, LOG, session

GO = """
type t{n} struct{{ s{n} *concurrency.Session }}

func (t *t{n}) open(c *clientv3.Client) (err error) {{
	t.s{n}, err = concurrency.NewSession(c)
	return err
}}

func f{n}(ctx context.Context, c *clientv3.Client) error {{
	s, err := concurrency.NewSession(c, concurrency.WithContext(context.Background()))
	if err != nil {{
		return err
	}}
	m := concurrency.NewMutex(s, "/lock-{n}")
	// lockdoctor: ignore[ignored-lock-error] for the test
	m.Lock(ctx)
	return m.Unlock(ctx)
}}
"""
PYTHON = "def f{n}(c):\n    lock = c.lock('a')\n    lock.acquire()\n    g()\n    lock.release()\n"


def repeated(template, number):
    return "".join(template.format(n=n) for n in range(number))


def goroutines(number):
    return "".join(session(2 * n + 2, n + 1_000_000, (7 << 56) + n) for n in range(number))


def lint(name):
    return lambda raw: lint_sources([Source(name, raw)])


KINDS = {
    "Go source": (lint("a.go"), lambda scale: HEAD + repeated(GO, 60 * scale)),
    "Python source": (lint("a.py"), lambda scale: "import etcd3\n" + repeated(PYTHON, 100 * scale)),
    "dump": (parse_dump, lambda scale: goroutines(500 * scale)),
    "dump in a log": (parse_dump, lambda scale: FORMS["Docker"](goroutines(300 * scale))),
    "debug=1 dump": (parse_dump, lambda scale: GROUPED + GROUPED.partition("\n")[2] * 60 * scale),
    "etcd log": (
        lambda raw: EtcdLog().add(raw.decode().splitlines()),
        lambda scale: LOG * 100 * scale,
    ),
    "capture": (
        lambda raw: PacketCapture().read(io.BytesIO(raw)),
        lambda scale: ETHERNET + ETHERNET[24:] * 20 * scale,
    ),
}


def cpu_seconds(work, content):
    raw = content if isinstance(content, bytes) else content.encode()
    started = time.process_time()
    work(raw)
    return time.process_time() - started


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_cost_is_linear(kind):
    work, make = KINDS[kind]

    ratios = (cpu_seconds(work, make(10)) / cpu_seconds(work, make(1)) for _ in range(3))

    assert any(ratio < 20 for ratio in ratios)  # quadratic would be 100
