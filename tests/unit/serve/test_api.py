"""The JSON of the server, held against the OpenAPI document that it serves."""

from __future__ import annotations

import http.client
import json
from typing import Any
from urllib.parse import quote

import pytest
from jsonschema import Draft202012Validator

from tests.support.factories.live_states import an_event, every_event
from tests.support.factories.report_examples import everything
from tests.support.factories.reports import a_report
from tests.support.serve.site import RunningSite

ORDERS = quote("/my-lock/orders", safe="")
EXAMPLES = {
    "/api/v1/report": ("", "?cluster=prod", "?cluster=other"),
    "/api/v1/locks": (f"?name={ORDERS}", f"?name={ORDERS}&cluster=other"),
    "/api/v1/locks/{name}": ("", "?cluster=other"),
    "/api/v1/events": ("", "?cluster=other"),
}
"""Every path of the document, with queries that have different answers."""


def schema_of(document: dict[str, Any], path: str, status: int) -> dict[str, Any]:
    """Return the schema of one answer, with all that it refers to."""
    response = document["paths"][path]["get"]["responses"][str(status)]
    if "$ref" in response:
        response = document["components"]["responses"][response["$ref"].rpartition("/")[2]]
    schema: dict[str, Any] = response["content"]["application/json"]["schema"]
    return {**schema, "components": document["components"]}


@pytest.mark.parametrize("is_ready", [True, False])
def test_each_answer_is_as_described(site: RunningSite, *, is_ready: bool) -> None:
    """With a report and without one, for every path."""
    if is_ready:
        site.show(everything(), *every_event())
    document = json.loads(site.get("/api/v1/openapi.json").text)

    assert document["paths"].keys() == EXAMPLES.keys()
    for path, queries in EXAMPLES.items():
        for query in queries:
            answer = site.get(path.replace("{name}", ORDERS) + query)
            schema = schema_of(document, path, answer.status)
            Draft202012Validator.check_schema(schema)
            Draft202012Validator(schema).validate(json.loads(answer.text))


def test_a_client_that_returns_gets_what_it_has_missed(site: RunningSite) -> None:
    """By the ID of its last event; each new event follows as it comes."""
    site.show(a_report(), an_event(number=1), an_event(number=2))
    second, first = json.loads(site.get("/api/v1/events").text)["events"]
    connection = http.client.HTTPConnection(site.url.removeprefix("http://"), timeout=20)
    headers = {"Accept": "text/event-stream", "Last-Event-ID": str(first["number"])}
    connection.request("GET", "/api/v1/events", headers=headers)
    stream = connection.getresponse()

    def next_event() -> dict[str, Any]:
        while not (line := stream.readline()).startswith(b"event: lock"):
            assert line
        found: dict[str, Any] = json.loads(stream.readline().removeprefix(b"data: "))
        return found

    assert next_event() == second
    site.show(a_report(), an_event(number=3))
    assert next_event()["number"] == second["number"] + 1
    site.stop()
    assert stream.read() is not None  # it ends whole, not by a broken connection
    connection.close()
