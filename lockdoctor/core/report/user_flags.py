"""The user's flags that a suggested command must repeat."""

from itertools import pairwise

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.locks.policy import Policy, to_flag


def is_descriptor_path(path: str) -> bool:
    """Return whether the path names a descriptor of this process, as a shell's <(command) does."""
    return path == "/dev/stdin" or path.startswith(("/dev/fd/", "/proc/self/fd/"))


def repeat_value(value: object) -> str:
    """
    Return a flag's value for a later command, or FILE if only this process can read it.

    The flag is kept with a placeholder rather than dropped. Without its config file, the command
    could connect to another cluster, or ignore the protections that the file sets.
    """
    return "FILE" if is_descriptor_path(str(value)) else str(value)


class UserFlags(Struct, frozen=True):
    """The flags that suggested commands need to reach the same cluster and files. No secrets."""

    lockdoctor: tuple[str, ...] = ()
    etcdctl: tuple[str, ...] = ()
    limits: tuple[str, ...] = ()
    """The limit flags from the command line, with their values."""
    policy: Policy | None = None
    """The policy that determines which limit flags apply to a lock; None if they all do."""
    prefixes: tuple[str, ...] = ()
    """The prefixes from the command line, shell-quoted; empty if they came from a file."""
    portable: tuple[str, ...] = ()
    """Connection flags for lockdoctor and etcdctl that work without this environment or config."""
    configured: tuple[str, ...] = ()
    """Connection flags that use the config file and work from any directory; may be empty."""
    history: tuple[str, ...] = ()
    """The --history flag for a shell that would not find this run's history by itself."""
    has_history: bool = False
    """Whether this is `check` or `serve`, with a history that a command on its host can open."""
    is_portable: bool = False
    """Whether the commands are for another account or host, which lacks our history and secrets."""
    credentials: str = ""
    """What that account needs in order to log in, as a noun phrase; empty if it needs nothing."""
    config: str | None = None
    """The absolute path of the config file in use, if there is one; FILE for a pipe."""
    pids: tuple[int, ...] = ()
    """The values of --pid."""
    has_local: bool = False
    source: str | None = None
    """The value of --source."""
    pprof: tuple[str, ...] = ()
    """The values of --pprof that have no login and no query, which may be secret."""
    is_in_project: bool = False
    """The working directory is the root of a project, which `--source .` could read."""
    program: str = "lockdoctor"
    """How a command begins, shell-quoted: with the program's path if its name is not in PATH."""

    @property
    def cluster(self) -> str:
        """The value of --cluster; empty if it was not given."""
        return dict(pairwise(self.lockdoctor)).get("--cluster", "")

    def with_history(self, history: object) -> UserFlags:
        """
        Return the flags with a history that a command must name along with the config file.

        With the file's limits and another history, a leak would look like a new, healthy hold.
        """
        if history is None:
            return self
        flags = replace(self, history=("--history", str(history)))
        if "--config" not in self.lockdoctor:
            return flags
        return replace(flags, lockdoctor=(*self.without("--history").lockdoctor, *flags.history))

    def for_other_machine(self) -> UserFlags:
        """Return the flags for someone who will run the command on another machine."""
        flags = self.portable
        return replace(
            self, program="lockdoctor", lockdoctor=flags, etcdctl=flags, is_portable=True
        )

    def for_page(self) -> UserFlags:
        """
        Like `for_other_machine`, but connect through the config file if possible.

        That makes the command shorter. It also applies the file's limits and kinds. Without those,
        the command could classify a lock differently than the web page that suggests it.
        """
        flags = (*self.configured, *self.history) if self.configured else self.portable
        return replace(self.for_other_machine(), lockdoctor=flags)

    def for_live_page(self) -> UserFlags:
        """
        Like `for_page`, but for a shell on the server's host, which shares its history.

        That history proves how old a hold is, so `revoke` can keep the server's limits.
        """
        flags = (*(self.configured or self.portable), *self.history)
        is_portable = not self.has_history
        return replace(
            self.for_page(), lockdoctor=flags, is_portable=is_portable, is_in_project=False
        )

    def for_lock(self, name: bytes) -> UserFlags:
        """
        Return the flags for a command that names a lock.

        When a command names a lock, its flags override the lock's [[lock]] table. In this run it
        may have been the other way around, so drop the flags that the table overrode. Otherwise the
        suggested command could report a declared job as leaked.
        """
        if self.policy is None:
            return self
        applied = self.policy.settings_for(name).limits
        lost = {
            to_flag(key)
            for key, value in self.policy.overrides.items()
            if applied.get(key) != value
        }
        pairs = zip(self.limits[::2], self.limits[1::2], strict=True)
        return replace(
            self, limits=tuple(word for pair in pairs if pair[0] not in lost for word in pair)
        )

    def for_other_keys(self) -> UserFlags:
        """
        Return the flags for a command that covers keys outside the scope of this run.

        --kind and the limits are dropped. They were chosen for certain locks, and could make
        registrations and leaders elsewhere look leaked.
        """
        return replace(self, limits=())

    def for_several_locks(self) -> UserFlags:
        """Return the flags for a command on several locks, without limits meant for one lock."""
        return self.for_other_keys() if self.policy and self.policy.named_locks else self

    def without(self, flag: str) -> UserFlags:
        """Return the flags without `flag` and its value, for a command that does not accept it."""
        arguments = self.lockdoctor  # the flags for lockdoctor commands, as opposed to etcdctl's
        if flag not in arguments:
            return self
        index = arguments.index(flag)
        return replace(self, lockdoctor=(*arguments[:index], *arguments[index + 2 :]))


NO_USER_FLAGS = UserFlags()
