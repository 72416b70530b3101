"""A Go module with lock helpers of several shapes, to which a test adds the callers."""

from lockdoctor.lint.source_files import Source
from lockdoctor.source.by_lint.source_map import map_source_sessions

HELPERS = """package dlock

import "go.etcd.io/etcd/client/v3/concurrency"

const prefix, Catalog = "/locks/", "catalog"

type Held struct {
	session *concurrency.Session
	mutex   *concurrency.Mutex
}

func Acquire(ctx context.Context, name string) (*Held, error) {
	return acquire(ctx, prefix+name)
}

func acquire(ctx context.Context, key string) (*Held, error) {
	session, err := concurrency.NewSession(client)
	if err != nil {
		return nil, err
	}
	mutex := concurrency.NewMutex(session, key)
	if err := mutex.Lock(ctx); err != nil {
		session.Close()
		return nil, err
	}
	return &Held{session: session, mutex: mutex}, nil
}

func (h *Held) Release() {
	h.mutex.Unlock(context.Background())
	h.session.Close()
}

type Locker interface {
	Obtain(ctx context.Context, name string) (*Held, error)
}

type manager struct{ root string }

func NewManager(root string) Locker { return &manager{root} }

func (m *manager) Obtain(ctx context.Context, name string) (*Held, error) {
	return acquire(ctx, path.Join(m.root, name))
}

var shared *concurrency.Session

func Connect() (err error) {
	shared, err = concurrency.NewSession(client)
	return err
}

func Shared(ctx context.Context, name string) (*concurrency.Mutex, error) {
	mutex := concurrency.NewMutex(shared, prefix+name)
	if err := mutex.Lock(ctx); err != nil {
		return nil, err
	}
	return mutex, nil
}

type Lazy struct {
	key  string
	lazy *concurrency.Mutex
}

func NewLazy(name string) *Lazy {
	l := &Lazy{}
	l.key = prefix + name
	return l
}

func (l *Lazy) Lock(ctx context.Context) error {
	l.lazy = concurrency.NewMutex(shared, l.key)
	return l.lazy.Lock(ctx)
}

func (l *Lazy) Unlock(ctx context.Context) error { return l.lazy.Unlock(ctx) }

type Eager struct{ eager *concurrency.Mutex }

func NewEager(name string) *Eager { return &Eager{concurrency.NewMutex(shared, prefix+name)} }

func (e *Eager) Lock(ctx context.Context) error   { return e.eager.Lock(ctx) }
func (e *Eager) Unlock(ctx context.Context) error { return e.eager.Unlock(ctx) }

type Embedded struct{ *concurrency.Mutex }

func NewEmbedded(name string) Embedded {
	return Embedded{Mutex: concurrency.NewMutex(shared, prefix+name)}
}

func (e Embedded) Acquire(ctx context.Context) error { return e.Lock(ctx) }
func (e Embedded) Release(ctx context.Context) error { return e.Unlock(ctx) }
"""

HEAD = """package main

import "example.com/shop/dlock"

type server struct {
	locks        dlock.Locker
	name, Prefix string
}

type user struct{ name string }

func main() {
	select {}
}

"""


def map_module(callers, helpers=HELPERS):
    """Analyze the module with these functions in its main package."""
    return map_source_sessions(
        [
            Source("shop/cmd/main.go", (HEAD + callers).encode()),
            Source("shop/dlock/dlock.go", helpers.encode()),
        ]
    )
