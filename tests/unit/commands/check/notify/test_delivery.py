"""How `--notify` URLs are parsed into destinations."""

import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from lockdoctor.cli.main import main
from tests.support.http_sink import http_sink


def test_notify_test_sends_to_each_destination_and_exits_3_on_failure(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    with http_sink() as sink:
        host = sink.url.removeprefix("http://")
        urls = [
            f"webhook+{sink.url}/a?token=SECRET",
            f"alertmanager+{sink.url}",
            f"json://{host}/b",
        ]
        monkeypatch.setenv("LOCKDOCTOR_NOTIFY", " ".join(urls))
        assert main(["check", "--notify-test"]) == 0
        paths = [path for path, _ in sink.posts]
        sink.statuses = [404]
        assert main(["check", "--notify-test", f"--notify={urls[0]}"]) == 3

    out, err = capsys.readouterr()
    assert paths == ["/a?token=SECRET", "/api/v2/alerts", "/b"]
    assert out.splitlines() == [
        f"webhook {host}: sent",
        f"alertmanager {host}: sent",
        "JSON: sent",
        f"webhook {host}: not sent: not found (HTTP 404)",
    ]
    assert err == ""


@pytest.mark.parametrize(
    ("words", "sentence"),
    [
        ("--notify=webhook+ftp://h/SECRET", "Invalid --notify URL. Write it like webhook+"),
        ("--notify=webhook+https://u:SEC/RET@h", "Invalid --notify URL."),
        ("--notify=slak://SECRET", "Unknown service in a --notify URL. See"),
        ("--notify=https://h/SECRET", "Unknown service in a --notify URL. For your own"),
        ("--notify=webhook+http://h --no-history", "--notify needs the history"),
        ("--notify-test", "--notify-test needs a destination. Add --notify URL."),
    ],
)
def test_invalid_destination_is_usage_error_that_hides_url(
    words: str, sentence: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["check", "/a", "--endpoints=127.0.0.1:1", *words.split()]) == 3

    out, err = capsys.readouterr()
    assert out.startswith(f"LOCKDOCTOR UNKNOWN - {sentence}")
    assert "SECRET" not in out + err


def test_https_proxy_sees_no_credentials_and_is_named_on_refusal(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as proxy, ThreadPoolExecutor(1) as executor:
        address = f"127.0.0.1:{proxy.getsockname()[1]}"
        monkeypatch.setenv("https_proxy", f"http://user:SECRET@{address}/")
        monkeypatch.setenv("no_proxy", "")
        pending_request = executor.submit(_refuse_one_request, proxy)
        status = main(["check", "--notify-test", "--notify=webhook+https://a:PASSWORD@h.invalid/"])

    request = pending_request.result()
    assert request.startswith(b"CONNECT h.invalid:443 ")
    assert b"\r\nAuthorization" not in request
    why = f"the proxy could not connect: HTTP 407 (through the proxy {address} of https_proxy)"
    assert (status, capsys.readouterr().out) == (3, f"webhook h.invalid: not sent: {why}\n")


def _refuse_one_request(proxy: socket.socket) -> bytes:
    connection, _ = proxy.accept()
    with connection:
        request = connection.recv(10_000)
        connection.sendall(b"HTTP/1.1 407 No\r\nContent-Length: 0\r\n\r\n")
    return request
