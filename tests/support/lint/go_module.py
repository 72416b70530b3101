"""A small Go module for the lint tests: a package of lock helpers, and one that calls them."""

import re

from lockdoctor.lint.engine import lint_sources
from lockdoctor.lint.findings import LintReport
from lockdoctor.lint.source_files import Source
from tests.support.lint.go_source import go

LOCKS_HEAD = """package locks

import (
	"context"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

"""

OPEN_AND_LOCK = """	s, err := concurrency.NewSession(client)
	if err != nil {
		return nil, err
	}
	m := concurrency.NewMutex(s, name)
	if err := m.Lock(ctx); err != nil {
		s.Close()
		return nil, err
	}
"""

HANDLE = f"""type Held struct {{
	session *concurrency.Session
	mutex   *concurrency.Mutex
}}

func Acquire(ctx context.Context, name string) (*Held, error) {{
{OPEN_AND_LOCK}	return &Held{{session: s, mutex: m}}, nil
}}

func (h *Held) Key() string {{ return h.mutex.Key() }}

func (h *Held) Release() error {{
	defer h.session.Close()
	return h.mutex.Unlock(context.Background())
}}
"""
"""A helper that returns a held handle, with a session of its own."""

UNLOCK_FUNCTION = f"""func Hold(ctx context.Context, name string) (func(), error) {{
{OPEN_AND_LOCK}	return func() {{
		m.Unlock(context.Background())
		s.Close()
	}}, nil
}}
"""

OBJECT = """var shared *concurrency.Session

type Mutex struct {
	guard sync.Mutex
	inner *concurrency.Mutex
}

func New(name string) *Mutex { return &Mutex{inner: concurrency.NewMutex(shared, name)} }

func (m *Mutex) Lock(ctx context.Context) error   { return m.inner.Lock(ctx) }
func (m *Mutex) TryLock(ctx context.Context) bool { return m.inner.TryLock(ctx) == nil }
func (m *Mutex) Unlock(ctx context.Context) error { return m.inner.Unlock(ctx) }
"""
"""An object with Lock and Unlock methods, on a shared session."""

APP_HEAD = """package app

import (
	"context"
	"net/http"
	"sync"

	"example.com/shop/locks"
)

"""


def sources(helper: str, app: str, **others: str) -> list[Source]:
    """Return the module's files. Each keyword adds a package of that name."""
    files = {"locks/locks.go": LOCKS_HEAD + helper, "app/app.go": APP_HEAD + app}
    files |= {f"{name}/{name}.go": text for name, text in others.items()}
    go_mod = Source("go.mod", b"module example.com/shop\n\ngo 1.24\n", is_reported=False)
    return [go_mod, *(Source(path, text.encode()) for path, text in files.items())]


def lint_module(helper: str, app: str, *, notes: bool = False, **others: str) -> LintReport:
    """Lint the module."""
    return lint_sources(sources(helper, app, **others), notes=notes)


def caller(
    body: str, signature: str = "func reserve(ctx context.Context, sku string) error"
) -> str:
    """Return a Go function with this body."""
    return f"{signature} {{\n{go(body)}}}\n"


def summarize(report: LintReport) -> list[str]:
    """Return each finding as `package severity rule`."""
    return [
        f"{re.split('/', finding.place.file)[0]} {finding.severity.value} {finding.rule.value}"
        for finding in report.findings
    ]


def line_of(text: str, app: str) -> int:
    """Return the first line of the calling package that contains a text."""
    return next(n for n, line in enumerate((APP_HEAD + app).split("\n"), 1) if text in line)
