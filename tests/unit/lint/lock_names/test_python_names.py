"""The pattern of a Python lock's name, which must fit every name that the code can produce."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.lint.rules.python_rules import check_python


def find_name(arguments, before="pass", top=""):
    code = f"{top}\ndef job(client, t):\n  {before}\n  client.lock({arguments})\n"
    _, _, (lock,) = check_python("a.py", code.encode())
    return lock.name


@pytest.mark.parametrize(
    ("source", "pattern"),
    [
        (["ttl=5, name='a'"], "a"),
        (["id='cleanup', ttl=5"], "cleanup"),
        (["f'a-{t}-b'"], "a-*-b"),
        (["'a-' + str(t)"], "a-*"),
        (["'a-%05d-b' % t"], "a-*-b"),
        (["N.format(t)", "pass", "N: str = 'a-{}-b'"], "a-*-b"),
        (["n", "n = f'{N}/{t}'", "N = 'a'"], "a/*"),
        (["t", "pass", "t = 'a'"], "*"),
        (["t", "if not t: t = 'a'"], "*"),
        (["n", "n = 'a'; n += t"], "*"),
        (["N", "pass", "N = 'a'\ndef configure(n):\n  global N; N = n"], "*"),
        (["N", "pass", "N = 'a'\nfrom settings import *"], "*"),
        (["n", "n = m; m = n"], "*"),
        (["**t"], "*"),
    ],
)
def test_only_text_that_cannot_change_is_constant(source, pattern):
    assert "*".join(find_name(*source).parts) == pattern


@given(
    st.lists(st.sampled_from(["a", "-", "%%", "%(t)s", "%(t)03ld", "{{", "}}", "{t}", "{t:{t}}"]))
)
def test_pattern_fits_the_formatted_name(pieces):
    template = "".join(pieces)

    assert find_name(f"{template!r} % t").matches(template % {"t": 7})
    assert find_name(f"{template!r}.format(t=t)").matches(template.format(t=7))
