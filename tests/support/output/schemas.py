"""Validation of JSON output against lockdoctor's schemas."""

import json
from functools import cache
from typing import Any

from jsonschema import Draft202012Validator, FormatChecker

from lockdoctor.output.json.schemas import schema_text


def validate(name: str, text: str) -> Any:
    """Validate JSON text against the named schema, and return it parsed."""
    document = json.loads(text)
    _load_validator(name).validate(document)
    return document


@cache
def _load_validator(name: str) -> Draft202012Validator:
    return Draft202012Validator(json.loads(schema_text(name)), format_checker=FormatChecker())


SCHEMA = json.loads(schema_text("report"))
