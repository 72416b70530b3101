"""The age at which `check` and `serve` warn about a hold that blocks nobody."""

from lockdoctor.core.locks.policy import Thresholds

SLACK_SHARE, MAX_SLACK_S = 0.05, 30.0
"""
How much earlier than a warning time `check` may warn. A configured limit has no slack.

Warning times are usually multiples of the cron interval, and a proven age is slightly below the
real age. With a check every 5m, a hold of 10m may be proven to be only 9m59s old, so without slack
the warning would come at 15m.
"""


def subtract_slack(warning_s: float) -> float:
    """Return the lowest proven age at which `check` considers a warning time to be reached."""
    return warning_s - min(SLACK_SHARE * warning_s, MAX_SLACK_S)


def compute_suspect_warning_age_s(
    thresholds: Thresholds, usual_max_s: float, *, with_slack: bool = True
) -> float:
    """Return the age at which `check` warns about a lock that blocks nobody."""
    if thresholds.configured_limit_s is not None:
        return thresholds.configured_limit_s
    after_s = thresholds.suspect_after_s
    return max(subtract_slack(after_s) if with_slack else after_s, usual_max_s)
