"""Fixtures for the `serve` tests."""

from collections.abc import Iterator

import pytest

from tests.support.serve.site import RunningSite


@pytest.fixture
def site() -> Iterator[RunningSite]:
    """Run a server with one cluster, `prod`."""
    with RunningSite() as started:
        yield started
