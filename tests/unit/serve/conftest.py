"""A server with one cluster, whose pictures the test gives."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.serve.site import RunningSite


@pytest.fixture
def site() -> Iterator[RunningSite]:
    """The server; the cluster is `prod`."""
    with RunningSite() as started:
        yield started
