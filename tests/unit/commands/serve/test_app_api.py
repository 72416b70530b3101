"""The JSON API, validated against the OpenAPI document that the server publishes."""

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
    "/api/v1/locks": ("", f"?name={ORDERS}", f"?name={ORDERS}&cluster=other"),
    "/api/v1/events": ("", "?cluster=other"),
}
"""Maps every API path to query strings that produce different responses."""


def schema_of(document: dict[str, Any], path: str, status: int) -> dict[str, Any]:
    """Return the schema of one response, including the components it references."""
    response = document["paths"][path]["get"]["responses"][str(status)]
    if "$ref" in response:
        response = document["components"]["responses"][response["$ref"].rpartition("/")[2]]
    schema: dict[str, Any] = response["content"]["application/json"]["schema"]
    return {**schema, "components": document["components"]}


@pytest.mark.parametrize("is_ready", [True, False])
def test_every_response_matches_openapi_schema(site: RunningSite, *, is_ready: bool) -> None:
    if is_ready:
        site.show(everything(), *every_event())
    document = json.loads(site.get("/api/v1/openapi.json").text)

    assert document["paths"].keys() == EXAMPLES.keys()
    for path, queries in EXAMPLES.items():
        for query in queries:
            response = site.get(path + query)
            schema = schema_of(document, path, response.status)
            Draft202012Validator.check_schema(schema)
            Draft202012Validator(schema).validate(json.loads(response.text))


def test_event_stream_resumes_from_last_event_id(site: RunningSite) -> None:
    site.show(a_report(), an_event(number=1), an_event(number=2))
    second, first = json.loads(site.get("/api/v1/events").text)["events"]
    connection = http.client.HTTPConnection(site.url.removeprefix("http://"), timeout=20)
    headers = {"Accept": "text/event-stream", "Last-Event-ID": str(first["number"])}
    connection.request("GET", "/api/v1/events", headers=headers)
    stream = connection.getresponse()

    def next_event() -> dict[str, Any]:
        while not (line := stream.readline()).startswith(b"event: lock"):
            assert line
        event: dict[str, Any] = json.loads(stream.readline().removeprefix(b"data: "))
        return event

    assert next_event() == second
    site.show(a_report(), an_event(number=3))
    assert next_event()["number"] == second["number"] + 1
    site.stop()
    assert stream.read() is not None  # raises if the stream was cut off
    connection.close()
