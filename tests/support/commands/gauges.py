"""Render a check as Prometheus gauges and look up their values."""

import io

from prometheus_client.parser import text_string_to_metric_families

from lockdoctor.commands.check.health import CheckOutcome
from lockdoctor.commands.check.prometheus import write_prometheus

Samples = dict[tuple[str, tuple[tuple[str, str], ...]], float]


def samples(checked: CheckOutcome) -> Samples:
    out = io.StringIO()
    write_prometheus(checked, out, {})
    return {
        (sample.name, tuple(sorted(sample.labels.items()))): sample.value
        for family in text_string_to_metric_families(out.getvalue())
        for sample in family.samples
    }


def value(gauges: Samples, name: str, **labels: str) -> float | None:
    return gauges.get((f"lockdoctor_{name}", tuple(sorted(labels.items()))))
