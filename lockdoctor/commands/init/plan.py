"""
Decide which prefixes `init` writes, how cron logs in, and which cron line is printed.

After an incident, the operator has named one lock and may be logged in as root. That run says
little about what cron should do, so a plan starts from the existing setup and only adds to it.
"""

import enum

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.commands.init.scope import Prefixes, covers, reaches
from lockdoctor.core.locks.locks import outermost_prefixes
from lockdoctor.options.cluster import EVERY_KEY


class Selection(enum.Enum):
    """What the command line names."""

    NOTHING = enum.auto()
    PREFIXES = enum.auto()
    LOCKS = enum.auto()
    FREED_LOCKS = enum.auto()
    """Locks of which some were force-released, as in the step that `revoke` prints."""


class Login(enum.Enum):
    """Whose etcd login cron uses."""

    THIS_RUN = enum.auto()
    CONFIG = enum.auto()
    LINE_ONLY = enum.auto()
    """This run's for a new line, but not for the new file, which existing checks will read."""


class Line(enum.Enum):
    """Which cron line is printed."""

    WHOLE = enum.auto()
    NEW_LOCKS = enum.auto()
    """An extra line with --no-sessions, which does not repeat the mails of the existing ones."""
    EXISTING = enum.auto()
    """None, because checks already read these keys."""
    DENIED = enum.auto()
    """None, because it would fail."""


class Setup(Struct, frozen=True, kw_only=True):
    """What a run of `init` was asked, and what it found."""

    selection: Selection
    scanned: Prefixes
    is_terminal: bool = False
    writes: bool = False
    """Whether --write was given. A script that is started from a terminal has both."""
    lock_prefixes: Prefixes = ()
    """The narrowest prefix for each declared lock or pattern that this run is about."""
    has_answers: bool = False
    """Whether a person has declared a lock in this run."""
    is_login_for_cron: bool = False
    """Whether a person has said that this run's login is meant for cron."""

    # The config file.
    is_new_file: bool = False
    configured: Prefixes = ()
    saved: Prefixes | None = None
    """Its prefixes after the user has confirmed or declined the change; None until then."""
    has_other_login: bool = False
    """Whether it has a login, and this run uses another."""
    has_only_certificate: bool = False
    """Whether that login is a certificate without a user. Only TLS may need it."""
    denied: frozenset[bytes] = frozenset()
    """The prefixes that its login, or else this run's, may not read."""

    # The history.
    checked: Prefixes = ()
    """The prefixes that checks have read."""
    just_checked: frozenset[Prefixes] = frozenset()
    """The prefixes of each check that ran as recently as a cron job would have."""
    wider: Prefixes = ()
    """The prefixes in use, if this run covers only a part of them."""
    has_freed_locks: bool = False
    """Whether a lock under the scanned prefixes was force-released in the last week."""
    had_all_keys: bool = False
    """Whether an `init` has read all keys, or every check has."""

    @property
    def names_locks(self) -> bool:
        return self.selection in {Selection.LOCKS, Selection.FREED_LOCKS}

    @property
    def prompts(self) -> bool:
        return self.is_terminal and not self.writes

    @property
    def certificate_prefixes(self) -> Prefixes:
        """The prefixes that the config's certificate can read, if it is cron's login."""
        is_in_doubt = self.has_other_login and self.has_only_certificate
        return (self.configured or self.checked) if is_in_doubt else ()


class Plan(Struct, frozen=True, kw_only=True):
    """What `init` adds to a setup."""

    initial: Prefixes = ()
    """The prefixes with which a new file begins."""
    offered: Prefixes = ()
    """The prefixes to add to the file, so that checks reach the declared locks."""
    login: Login = Login.THIS_RUN
    asks_about_login: bool = False
    """Whether only the user knows if this run's login made a revoke, or is meant for cron."""
    is_certificate_for_tls: bool = False
    """Whether the config's certificate is no login, so that cron's rights are unknown."""
    line: Line = Line.WHOLE
    line_prefixes: Prefixes = ()
    """What the line covers, even if it is not printed."""
    grants: Prefixes = ()
    """The prefixes that cron needs, and may not read."""


def list_prefixes_to_test(setup: Setup) -> list[bytes]:
    """Return the prefixes that cron may need. One that it may not read fails its whole check."""
    prefixes = {*setup.scanned, *setup.lock_prefixes, *setup.wider, *setup.configured}
    prefixes.update(setup.certificate_prefixes)
    if setup.had_all_keys and setup.selection is Selection.NOTHING:
        prefixes.add(EVERY_KEY)
    if setup.is_new_file and setup.selection is Selection.FREED_LOCKS:  # it may get no prefix
        prefixes.add(EVERY_KEY)
    return sorted(p for p in prefixes if setup.has_other_login or not p.startswith(setup.scanned))


def plan_setup(setup: Setup) -> Plan:
    """Return the prefixes to write, the login and the cron line."""
    # If a certificate may read nothing that is monitored, cron must log in with a user of its own.
    if setup.certificate_prefixes and setup.denied.issuperset(setup.certificate_prefixes):
        setup = replace(setup, has_other_login=False, denied=frozenset())
        return replace(plan_setup(setup), is_certificate_for_tls=True)
    initial = _choose_initial_prefixes(setup)
    in_file = initial or setup.configured
    # A file without prefixes means all keys, so its first prefix would narrow every later command.
    missing = _list_unreached(setup.lock_prefixes, in_file) if in_file else ()
    if setup.is_new_file and EVERY_KEY in setup.scanned:  # the line has --all-keys
        missing = ()
    offered = outermost_prefixes(prefix for prefix in missing if prefix not in setup.denied)
    saved = outermost_prefixes((*in_file, *offered)) if setup.saved is None else setup.saved

    login = _choose_login(setup)
    line, wanted = _choose_line(setup, saved)
    # `init /team/ --user team` sets up a line that does not depend on the config's role.
    is_independent = setup.has_other_login and login is Login.THIS_RUN
    denied = frozenset() if is_independent or line is Line.EXISTING else setup.denied
    readable = outermost_prefixes(prefix for prefix in wanted if prefix not in denied)
    # Root may have scanned all keys earlier. That is no reason to grant them to cron.
    needed = (*missing, *denied.intersection(wanted, (*setup.scanned, *setup.lock_prefixes)))
    return Plan(
        initial=initial,
        offered=offered,
        login=login,
        asks_about_login=login is Login.CONFIG and not setup.names_locks,
        line=line if readable else Line.DENIED,
        line_prefixes=readable,
        grants=_list_unreached(
            outermost_prefixes(sorted(setup.denied.intersection(needed))), readable
        ),
    )


def _choose_initial_prefixes(setup: Setup) -> Prefixes:
    if not setup.is_new_file:
        return ()
    # A script may go on to run `revoke --yes` without a prefix, which needs one in the file.
    if setup.selection is Selection.NOTHING and not setup.is_terminal:
        return (b"/",)
    # As the file's only prefix, one lock would hide all others from a later bare `scan`.
    # But a file without prefixes means all keys, which a restricted role may not read.
    follows_revoke = setup.selection is Selection.FREED_LOCKS and setup.prompts
    if setup.wider or (follows_revoke and EVERY_KEY not in setup.denied):
        return ()
    return tuple(prefix for prefix in setup.scanned if prefix != EVERY_KEY)


def _choose_login(setup: Setup) -> Login:
    # Suggested commands repeat --user, so the login for a `revoke` reaches the steps after it.
    # A script's `init /team/ --user team` is not such a step, whatever was freed last week. At a
    # prompt it may be either, and the history does not say which login made the revoke.
    may_follow_revoke = setup.names_locks or (setup.has_freed_locks and setup.prompts)
    if may_follow_revoke and setup.has_other_login and not setup.is_login_for_cron:
        return Login.CONFIG
    if may_follow_revoke and setup.is_new_file and setup.checked and setup.prompts:
        return Login.LINE_ONLY
    return Login.THIS_RUN


def _choose_line(setup: Setup, saved: Prefixes) -> tuple[Line, Prefixes]:
    """Return the kind of line and its prefixes. They overlap, in case the wider ones are denied."""
    own = (*setup.scanned, *setup.lock_prefixes)
    # The prefix of a declared pattern, such as /orders/ for /orders/*, also names its locks.
    names_patterns = setup.selection is Selection.PREFIXES and set(own) == set(setup.lock_prefixes)
    if setup.checked and (setup.names_locks or names_patterns or setup.wider):
        if unread := _list_unreached(own, setup.checked):
            return Line.NEW_LOCKS, unread
        # If checks read just these keys, running `init` again must still print their line.
        is_part = setup.names_locks and not covers(setup.scanned, setup.checked)
        is_follow_up = setup.names_locks and setup.prompts and setup.has_answers
        if setup.wider or is_part or is_follow_up:
            return Line.EXISTING, setup.wider or setup.checked
    # A script's first bare `init` writes the prefix / and prints --all-keys. So must its second.
    if setup.selection is Selection.NOTHING and saved == (b"/",) and setup.had_all_keys:
        return Line.WHOLE, (EVERY_KEY, *own)
    if covers(saved, setup.scanned):
        return Line.WHOLE, (*saved, *setup.scanned)
    return Line.WHOLE, (*setup.wider, *own)


def _list_unreached(prefixes: Prefixes, scope: Prefixes) -> Prefixes:
    return tuple(prefix for prefix in prefixes if not reaches(scope, prefix))
