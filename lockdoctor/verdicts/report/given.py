"""The flags of a run that a suggested command must repeat."""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import replace


class GivenFlags(Struct, frozen=True):
    """Words that reach the same cluster and files again; never a secret."""

    lockdoctor: tuple[str, ...] = ()
    etcdctl: tuple[str, ...] = ()
    limits: tuple[str, ...] = ()
    """The limits of the command line, with their flags."""
    prefixes: tuple[str, ...] = ()
    """The prefixes of the command line, as a shell reads them; none where a file has them."""
    elsewhere: tuple[str, ...] = ()
    """What reaches the cluster without this environment and lockdoctor.toml, for both programs."""

    def for_others(self) -> GivenFlags:
        """Return the flags for a reader at another machine."""
        return replace(self, lockdoctor=self.elsewhere, etcdctl=self.elsewhere)

    def without(self, flag: str) -> GivenFlags:
        """Return the flags without one that the next command does not take."""
        words = self.lockdoctor
        if flag not in words:
            return self
        at = words.index(flag)
        return replace(self, lockdoctor=(*words[:at], *words[at + 2 :]))


NONE_GIVEN = GivenFlags()
