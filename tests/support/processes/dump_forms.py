"""A goroutine dump as it looks after being copied, logged or encoded."""

import gzip
import json

from tests.support.paths import PROFILES

LISTED = (PROFILES / "go1.26-etcd-3.6.debug2.txt").read_text()

GROUPED = (PROFILES / "go1.26-etcd-3.6.debug1.txt").read_text()

TIME = "2026-01-02T03:04:05.123456789Z"

PANIC = """http: panic serving 10.0.0.1:4000: boom
goroutine 9001 [running]:
main.handle({0x1, 0x2})
\t/src/main.go:9 +0x1d
created by net/http.(*Server).Serve in goroutine 1
\t/go/src/net/http/server.go:3290 +0x4b4
"""


def per_line(change):
    return lambda text: "".join(f"{change(line)}\n" for line in text.splitlines())


def cri_parts(line):
    return f"{TIME} stderr P {line[:30]}\n{TIME} stdout F served\n{TIME} stderr F {line[30:]}"


FORMS = {
    "spaces for tabs": lambda text: text.expandtabs(4),
    "no-break spaces": lambda text: text.expandtabs(4).replace(" ", "\xa0"),
    "no indentation": per_line(str.strip),
    "trailing spaces": per_line(lambda line: f"{line}  "),
    "indented": per_line(lambda line: f"    {line}"),
    "quoted": per_line(lambda line: f"> {line}"),
    "code fence": lambda text: f"\nHere it is (from prod):\n```\n{text}```\n",
    "CRLF": lambda text: text.replace("\n", "\r\n"),
    "BOM": lambda text: text.encode("utf-8-sig"),
    "UTF-16": lambda text: text.encode("utf-16"),
    "curl -i": lambda text: f"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\n\r\n{text}",
    "curl -i, gzip": lambda text: b"HTTP/2 200\r\n\r\n" + gzip.compress(text.encode()),
    "kubectl": per_line(lambda line: f"[pod/orders-7f/app] {TIME} {line}"),
    "journalctl": per_line(lambda line: f"Jan 02 03:04:05 node-1 orders[4711]: {line}"),
    "journalctl -o json": per_line(lambda line: json.dumps({"_PID": "1", "MESSAGE": line})),
    "rsyslog": per_line(lambda line: f"{TIME} node orders: " + line.replace("\t", "#011")),
    "CRI": per_line(lambda line: f"{TIME} stderr F {line}"),
    "CRI in parts": per_line(cri_parts),
    "Docker": per_line(lambda line: json.dumps({"log": f"{line}\n", "stream": "stderr"})),
    "Compose": per_line(lambda line: f"\x1b[36morders-1  |\x1b[0m{line}"),
    "GitHub Actions": per_line(lambda line: f"test\tRun tests\t{TIME} {line}"),
    "go test -json": per_line(lambda line: json.dumps({"Action": "output", "Output": f"{line}\n"})),
    "one JSON field": lambda text: json.dumps({"level": "warn", "msg": text, "pid": 7}) + "\n",
    "nested field": lambda text: json.dumps({"ctx": {"stacks": f"dump:\n{text.strip()}"}}),
    "logfmt": lambda text: f"time={TIME} level=WARN stacks={json.dumps(text)} pid=7\n",
    "field in Docker": lambda text: json.dumps({"log": json.dumps({"msg": text}) + "\n"}) + "\n",
    "interleaved": per_line(lambda line: f"{line}\n{TIME} INFO retrying (3) at db.go:12"),
    "log.Printf": lambda text: f"starting\n2026/01/02 03:04:05 {text}stopping\n",
    "between panics": lambda text: f"{PANIC}SIGQUIT: quit\n{text}{PANIC}",
    "after an older dump": lambda text: text[: text.index("\n\n", len(text) // 2)] + "\n\n" + text,
}
