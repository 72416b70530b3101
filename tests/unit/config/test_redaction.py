"""The command line shown in reports contains no secrets."""

import pytest

from lockdoctor.config.redaction import redact_command_line


@pytest.mark.parametrize(
    ("words", "shown"),
    [
        (["scan", "/my lock/"], "scan '/my lock/'"),
        (["--password", "s3cret", "/a"], "--password ... /a"),
        (["--password=s3cret"], "--password=..."),
        (["--password", "--s3cret"], "--password ..."),
        (["--user", "ops"], "--user ops"),
        (["--user", "ops:s3:cret"], "--user ops:..."),
        (["--user=ops:s3cret"], "--user=ops:..."),
        (["--endpoints", "https://ops:s3/cr,et@a:1"], "--endpoints https://...a:1"),
        (["--pprof=a=http://a:1/x?token=s3cret"], "'--pprof=a=http://a:1/x?...'"),
        (["--history", "host=db password='s3 cret'"], "--history 'host=db password=...'"),
        (["/a\udcff\n"], r"$'/a\377\012'"),
    ],
)
def test_passwords_and_url_secrets_are_redacted(words: list[str], shown: str) -> None:
    assert redact_command_line(words) == f"lockdoctor {shown}"
