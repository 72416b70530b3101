"""What a script deletes if two programs in --source can hold a lock, on different sessions."""

from pathlib import Path

import pytest

from tests.support.commands.incident import keys_of

HEAD = """package main

import "go.etcd.io/etcd/client/v3/concurrency"

"""
SERVICE = """var session *concurrency.Session

func handle(ctx context.Context, id string) {
	m := concurrency.NewMutex(session, "NAME"+id)
	if m.Lock(ctx) == nil {
		defer m.Unlock(context.Background())
		work()
	}
}

func main() { serve(handle) }
"""
TOOL = """type Mutex struct{ s *concurrency.Session }

func NewMutex(s *concurrency.Session, name string) *Mutex { return &Mutex{s} }
func (m *Mutex) Lock(ctx context.Context) error           { return put(ctx, m.s) }
func (m *Mutex) Unlock(ctx context.Context) error         { return remove(ctx, m.s) }

func main() {
	s, _ := concurrency.NewSession(client)
	defer s.Close()
	m := CONSTRUCTOR(s, "/jobs/"+os.Args[1])
	if m.Lock(ctx) == nil {
		defer m.Unlock(ctx)
		work()
	}
}
"""


@pytest.mark.parametrize("constructor", ["NewMutex", "concurrency.NewMutex"])
@pytest.mark.parametrize(("service_name", "is_kept"), [("/jobs/", True), ("/carts/", False)])
def test_session_is_kept_if_the_service_can_hold_the_lock(
    incident, constructor, service_name, is_kept
):
    programs = {
        "service": SERVICE.replace("NAME", service_name),
        "tool": TOOL.replace("CONSTRUCTOR", constructor),
    }
    for name, code in programs.items():
        Path("src", name).mkdir(parents=True)
        Path("src", name, "main.go").write_text(HEAD + code)
    session = incident.lock("/jobs/7")

    incident.run("scan /jobs/ --source src")
    incident.run("revoke --prefix /jobs/ --max-hold 10s --yes")

    assert not keys_of(incident)
    assert (session in incident.cluster.lease_ids) is is_kept
