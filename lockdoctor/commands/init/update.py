"""Turn the proposals into a change of the config file: with a person, without one, or on paper."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TextIO

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.commands.init.config_file import ConfigFile
from lockdoctor.commands.init.config_text import format_table, format_undecided
from lockdoctor.commands.init.effects import explain_replaced_pattern, list_changes
from lockdoctor.commands.init.messages import explain_limit
from lockdoctor.commands.init.neighbors import extend_to_neighbors
from lockdoctor.commands.init.proposals import Proposal
from lockdoctor.commands.init.questions import Interview
from lockdoctor.commands.init.tables import LEADER, LockTable, confine_patterns
from lockdoctor.core.formatting import count, safe
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.errors import FileRefusedError, OutputError
from lockdoctor.runtime.terminal import write_output


class ConfigUpdate(Struct, frozen=True, kw_only=True):
    """The three ways to end `init`. Each returns a sentence about its outcome."""

    file: ConfigFile
    policy: Policy
    """That of the file before the change."""
    proposals: Sequence[Proposal]
    longest_s: Mapping[bytes, float]
    """The longest hold of each lock that the scan or the history has seen."""
    beginning: str = ""
    """The connection and the prefixes, if the file is new."""

    def ask_and_write(self, interview: Interview, *, confirms: bool) -> str:
        """Ask about each doubt, show the tables and their effects, and write them."""
        answered = interview.ask_about(self.proposals, self._verify, self._extend)
        unasked = [
            table
            for table in self._unasked
            if not any(answer.answers_for(table.family) for answer in answered)
        ]
        tables, replaced = confine_patterns([*unasked, *answered], self.policy)
        for pattern, overridden in replaced.items():
            interview.say(f"\n{explain_replaced_pattern(pattern, overridden)}")
        if not (tables or self.beginning):
            return f"Nothing to add to {self._name}."
        if self.beginning:
            interview.say(f"\n{self._name} is new, so it begins with the settings of this run:")
            interview.show(map(safe, self.beginning.splitlines()))
        for index, (lines, effects) in enumerate(list_changes(tables, self.file)):
            interview.show(lines, is_continued=bool(self.beginning) and not index)
            interview.say(effects)
        try:
            content = self.file.compose(tables, beginning=self.beginning)
            question = "Create {}?" if self.file.is_new else "Write this to {}?"
            if confirms and not interview.confirm(question.format(self._name)):
                return "Nothing was changed."
            self.file.write(content)
        except (FileRefusedError, OutputError):
            self._print(["", *self._format(tables)])  # keep the answers
            raise
        return self._describe_write(tables, ())

    def _verify(self, table: LockTable) -> None:
        self.file.compose([table])

    def _extend(self, table: LockTable) -> LockTable | None:
        if wider := extend_to_neighbors(table, self.longest_s, self.policy):
            try:
                self._verify(wider)
            except FileRefusedError:  # the lock has a table by name, which a pattern cannot change
                return None
        return wider

    def write_unasked(self) -> str:
        """Write the tables that need no answer, and a comment for each doubt."""
        tables, comments = self._unasked, self._comments
        if not (tables or comments or self.beginning):
            return f"Nothing to add to {self._name}.{self._questions}"
        self.file.write(self.file.compose(tables, comments, self.beginning))
        return self._describe_write(tables, comments) + self._questions

    def print_tables(self) -> str:
        """Print what `write_unasked` would append. People append this to files of their own."""
        blocks = [*self._format(self._unasked), *self._comments]
        self._print(blocks)
        if self.beginning:
            also = ", and these tables" * bool(blocks)
            outcome = f"--write creates {self._name} with this run's settings{also}."
        elif blocks and self.file.is_special:
            outcome = "Add this to your config file."
        elif blocks:
            outcome = f"--write appends this to {self._name}."
        else:
            return f"Nothing to add to {self._name}.{self._questions}"
        return f"Nothing was changed. {outcome}{self._questions}"

    @property
    def _name(self) -> str:
        return safe(str(self.file.path))

    @property
    def _unasked(self) -> list[LockTable]:
        return [
            LockTable(p.family, Limits(max_hold_s=p.limit_s), explain_limit(p.family))
            for p in self.proposals
            if p.limit_s and not p.doubt
        ]

    @property
    def _comments(self) -> list[str]:
        doubts = (one for p in self.proposals if p.doubt for one in self._confine(p))
        return list(format_undecided(doubts, self.file.text, self.file.cluster))

    def _confine(self, proposal: Proposal) -> list[Proposal]:
        """Return a doubt as it is, or one per lock if an uncommented pattern would do harm."""
        for limits in (LEADER, Limits(max_hold_s=proposal.limit_s or 1.0)):
            tables, replaced = confine_patterns(
                [LockTable(proposal.family, limits, "")], self.policy
            )
            if replaced:
                return [replace(proposal, family=table.family, other=None) for table in tables]
        return [proposal]

    @property
    def _questions(self) -> str:
        doubts = sum(bool(proposal.doubt) for proposal in self.proposals)
        return f" On a terminal, init asks about {count(doubts, 'family', 'families')}." * bool(
            doubts
        )

    def _format(self, tables: Sequence[LockTable]) -> list[str]:
        return [format_table(table, self.file.cluster) for table in tables]

    def _describe_write(self, tables: Sequence[LockTable], comments: Sequence[str]) -> str:
        changed = sum(bool(self.file.find_limit_lines(table)) for table in tables)
        numbers = {"table": len(tables) - changed, "commented-out table": len(comments)}
        added = " and ".join(count(number, noun) for noun, number in numbers.items() if number)
        if self.file.is_new:
            return f"Created {self._name}{f' with {added}' * bool(added)}."
        if changed:
            also = f", and added {added}" * bool(added)
            return f"Changed {count(changed, 'limit')} in {self._name}{also}."
        return f"Added {added} to {self._name}."

    @staticmethod
    def _print(blocks: Sequence[str]) -> None:
        write_output("the tables", lambda out: _write_utf8("\n".join(blocks), out))


def _write_utf8(text: str, out: TextIO) -> None:
    """Write TOML, which is UTF-8 in every locale."""
    if buffer := getattr(out, "buffer", None):
        buffer.write(text.encode())
    else:
        out.write(text)
