"""Fragments of Go source for the lint tests."""

from string import Template

from lockdoctor.lint.engine import lint_sources
from lockdoctor.lint.findings import Violation
from lockdoctor.lint.source_files import Source

HEAD = """package app

import (
	"context"
	"log"
	"net/http"
	"os"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

"""

OPEN = "\ts, err := concurrency.NewSession(c)\n\tif err != nil {\n\t\treturn err\n\t}\n"

TAKE = (
    "\tdefer s.Close()\n\tm := concurrency.NewMutex(s, x)\n"
    "\tif err := m.Lock(ctx); err != nil {\n\t\tlog.Fatal(err)\n\t}\n"
)

SIGNATURE = "func f(ctx context.Context, c *clientv3.Client) error "


def go(code: str, **parts: str) -> str:
    """Return Go code without its indentation and blank lines, and with each `$part` filled in."""
    lines = map(str.strip, Template(code).substitute(parts).splitlines())
    return "".join(f"{line}\n" for line in lines if line)


def lint(code: str, head: str = HEAD, *, notes: bool = False) -> list[Violation]:
    """Lint one file that consists of `head` and `code`."""
    return list(lint_sources([Source("app/a.go", (head + code).encode())], notes=notes).findings)


def function(body: str) -> str:
    """Return a Go function that creates a session and then runs `body`."""
    return f"{SIGNATURE}{{\n{OPEN}{body}\n}}\n"
