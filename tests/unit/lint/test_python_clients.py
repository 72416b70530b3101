"""Locks in a Python file whose etcd client is created by another module."""

import pytest

from lockdoctor.lint.engine import lint_sources
from lockdoctor.lint.source_files import Source

DB = """
import etcd3, redis, threading
from etcd3gw.client import Etcd3Client as Gateway

client = etcd3.client()
gateway: Gateway = Gateway()
cache = redis.Redis()
guard = threading.Lock()
either = etcd3.client()
if testing:
    either = redis.Redis()
_lazy = None

def get_client():
    global _lazy
    if _lazy is None:
        _lazy = etcd3.client()
    return _lazy

def get_cache():
    return cache
"""
LEAK = """
{head}

class Invoices:
    def __init__(self, given):
        self.given = given
        {init}

    def send(self, number, {parameter}):
        lock = {receiver}.lock(f"invoice-{{number}}")
        if not lock.acquire():
            return
        deliver(number)
        lock.release()
"""


def lint_files(files):
    return lint_sources(Source(path, text.encode()) for path, text in files.items())


def leak(head, receiver, *, parameter="", init=""):
    return LEAK.format(head=head, receiver=receiver, parameter=parameter, init=init)


def count_findings(invoices, **others):
    files = {"app/__init__.py": "from .db import client as etcd", "app/db.py": DB, **others}
    report = lint_files({**files, "app/invoices.py": invoices})
    assert {finding.place.file for finding in report.findings} <= {"app/invoices.py"}
    return len(report.findings)


@pytest.mark.parametrize(
    ("head", "receiver"),
    [
        ("from db import client", "client"),
        ("from app.db import gateway", "gateway"),
        ("from .db import client as store", "store"),
        ("from . import db", "db.client"),
        ("import app.db", "app.db.client"),
        ("import app.db as storage", "storage.get_client()"),
        ("from app.db import get_client\nstore = get_client()", "store"),
        ("from app import etcd", "etcd"),
        ("from app import db", "self.etcd"),
    ],
)
def test_leak_on_an_imported_client_is_found(head, receiver):
    assert count_findings(leak(head, receiver, init="self.etcd = db.get_client()")) == 1


@pytest.mark.parametrize(
    "receiver",
    [
        "cache",
        "guard",
        "either",
        "get_cache()",
        "get_client",
        "client.cache",
        "self.given",
        "other",
    ],
)
def test_lock_of_anything_else_is_only_counted_as_not_followed(receiver):
    head = "from db import cache, client, either, get_cache, get_client, guard"

    report = lint_files({"db.py": DB, "invoices.py": leak(head, receiver)})

    assert (len(report.findings), len(report.not_followed), report.checked_calls) == (0, 1, 0)


def test_parameter_hides_the_imported_client():
    assert count_findings(leak("from .db import client", "client", parameter="client")) == 0


def test_each_service_gets_the_client_of_its_own_module():
    invoices = leak("from db import client", "client")
    files = {"a/db.py": DB, "b/db.py": "import redis\nclient = redis.Redis()"}

    report = lint_files({**files, "a/invoices.py": invoices, "b/invoices.py": invoices})

    assert [finding.place.file for finding in report.findings] == ["a/invoices.py"]


@pytest.mark.parametrize(
    "text",
    ["from .invoices import client", "client = client", "def (", "client = " + "(" * 5000],
    ids=["import cycle", "itself", "syntax error", "deep nesting"],
)
def test_module_that_cannot_be_followed_gives_no_finding(text):
    invoices = leak("from .other import client", "client")

    assert count_findings(invoices, **{"app/other.py": text}) == 0
