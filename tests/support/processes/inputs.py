"""Recorded and generated input: packet captures, etcd logs and goroutine dumps."""

from tests.support.paths import CAPTURES

ETHERNET = (CAPTURES / "EN10MB.pcap").read_bytes()


LOG = (CAPTURES / "etcd.log.jsonl").read_text()


CLIENT = "go.etcd.io/etcd/client/v3"


def session(
    number: int, creator: int, lease: int, *, origin: str = "", client: str = CLIENT
) -> str:
    """Return the two goroutines of one session, as Go 1.26 prints them."""
    return (
        f"goroutine {number} [chan receive]:\n{client}/concurrency.NewSession.func1()\n"
        f"\tsession.go:73 +0x77\n"
        f"created by {client}/concurrency.NewSession in goroutine {creator}\n"
        f"\tsession.go:68 +0x2c5\n{origin}\n"
        f"goroutine {number + 1} [select]:\n{client}.(*lessor).keepAliveCtxCloser"
        f"(0x11ca1606a8c0, {{0xc74bb8, 0x11ca16069650}}, {lease:#x}, 0x11ca16056850)\n"
        f"\tlease.go:343 +0xc5\ncreated by {client}.(*lessor).KeepAlive in goroutine {creator}\n"
        f"\tlease.go:309 +0x665\n{origin}\n"
    )
