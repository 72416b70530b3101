"""
Send notifications about what has changed since the last check.

There are two kinds of recipient. People read cron's mail or a chat, and get one alert per incident.
Programs, such as webhooks and Alertmanager, get one alert per finding.

An incident groups the findings of one lock family: locks whose names differ only in IDs, such as
/orders/17 and /orders/18. A note is a one-time message that never resolves, such as "this check
skips /jobs/export". For each destination, a job keeps an alert record of what it has sent.
"""
