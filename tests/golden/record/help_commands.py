"""Recorded commands that need no etcd, and error messages."""

from pathlib import Path

from tests.golden.record.connection import AWAY
from tests.golden.record.shell import Shell

LEAK = """\
package orders

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func Handle(ctx context.Context, client *clientv3.Client) error {
	session, err := concurrency.NewSession(client)
	if err != nil {
		return err
	}
	lock := concurrency.NewMutex(session, "/my-lock/orders")
	if err := lock.Lock(ctx); err != nil {
		return err
	}
	return work(ctx)
}
"""


def lint(shell: Shell) -> None:
    """Find the line that leaks, in every format."""
    Path("orders.go").write_text(LEAK, encoding="utf-8")
    for form in ("text", "json", "sarif", "github"):
        shell.run(form, f"lockdoctor lint --notes orders.go -o {form}")


def words(shell: Shell) -> None:
    """Explain, and print what other programs read."""
    shell.run("help", "lockdoctor")
    shell.run("help", "lockdoctor help explain")
    shell.run("help", "lockdoctor man explain")
    shell.run("explain", "lockdoctor explain")
    shell.run("explain", "lockdoctor explain deadlock")
    shell.run("explain", "lockdoctor explain deadlock -o json")
    shell.run("version", "lockdoctor --version")
    shell.run("version", "lockdoctor version")
    shell.run("version", "lockdoctor version -o json")
    shell.run("schema", "lockdoctor schema")
    shell.run("schema", "lockdoctor schema scan")


def refusals(shell: Shell) -> None:
    """Say in one sentence what is wrong, and what to do."""
    shell.cluster.denied_prefixes.add(b"/secret/")
    for page, lines in REFUSED.items():
        for line in lines:
            shell.run(page, f"lockdoctor {line}")


REFUSED = {
    "unreachable": [
        f"{command} --endpoints {AWAY}"
        for command in (
            "scan /my-lock/",
            "check /my-lock/",
            "show /my-lock/orders",
            "revoke /my-lock/orders",
            "selfcheck /my-lock/",
        )
    ],
    "denied": ["scan /secret/", "check /secret/", "selfcheck /secret/"],
    "not_there": [
        "demo --keep",
        "show /my-lock/order",
        "show 0001a0bf2a1000ff",
        "revoke 0001a0bf2a1000ff",
        "revoke 0001a0bf2a10000",
        "history show /my-lock/orders",
        "journal show f00",
        "scan /my-lock/ --config nope.toml",
        "scan /my-lock/ --cluster nope",
        "revoke --from-plan nope.json",
    ],
    "usage": [
        "scna",
        "scan --json",
        "scan /my-lock/ --max-hold 300",
        "scan /my-lock/ --kind nope",
        "check",
        "check /my-lock/ -w nope=5",
        "check --treat /my-lock/",
        "explain leeked",
        "schema nope",
        "help nope",
        "guard /my-lock/ -- true",
        "revoke --prefix /my-lock/ --how undo",
        "revoke --undo 000000000001",
    ],
}

STORIES = (lint, words, refusals)
