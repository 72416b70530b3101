"""Turn the proposals into a change of the config file: with a person, without one, or on paper."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping, Sequence
from typing import TextIO

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.commands.init.config_file import ConfigFile
from lockdoctor.commands.init.effects import explain_replaced_pattern, list_changes
from lockdoctor.commands.init.messages import explain_doubt, explain_limit
from lockdoctor.commands.init.patterns import find_overridden_table, split_by_name
from lockdoctor.commands.init.proposals import Proposal
from lockdoctor.commands.init.questions import Interview
from lockdoctor.commands.init.render import show
from lockdoctor.commands.init.tables import LEADER, LockTable, format_comment, format_settings
from lockdoctor.config.rules import merge_rules
from lockdoctor.core.formatting import count, safe
from lockdoctor.core.locks.policy import Limits, Policy, Scope
from lockdoctor.errors import FileRefusedError, OutputError
from lockdoctor.runtime.terminal import write_output


class ConfigUpdate(Struct, frozen=True):
    """The three ways to end `init`. Each returns a sentence about its outcome."""

    file: ConfigFile
    policy: Policy
    """That of the file before the change."""
    proposals: Sequence[Proposal]

    def ask_and_write(self, longest_s: Mapping[bytes, float], *, confirms: bool) -> str:
        """Ask about each doubt, show the tables and their effects, and write them."""
        interview = Interview(sys.stdin, sys.stderr)
        answers = interview.ask_about(self.proposals, self.file, self.policy, longest_s)
        wanted = [t for t in self._unasked if not any(a.answers_for(t.family) for a in answers)]
        tables = list(self._confine([*wanted, *answers], interview))
        if not (tables or self.file.beginning):
            return f"Nothing to add to {self._name}."
        interview.say(*list_changes(tables, self.file), "")
        question = f"{'Create' if self.file.is_new else 'Write this to'} {self._name}?"
        try:
            content = self.file.compose(tables)
            if confirms and not interview.confirm(question):
                return "Nothing was changed."
            self.file.write(content)
        except (FileRefusedError, OutputError):
            _print_toml(["", *(t.format(self.file.cluster) for t in tables)])  # keep the answers
            raise
        return self._describe_write(tables, ())

    def write_unasked(self) -> str:
        """Write the tables that need no answer, and a comment for each doubt."""
        tables, comments = self._unasked, list(self._comment_out_doubts())
        if not (tables or comments or self.file.beginning):
            return f"Nothing to add to {self._name}."
        content = self.file.compose(tables, comments)
        if self._answers:
            show(sys.stdout, *list_changes(tables, self.file))
        self.file.write(content)
        return self._describe_write(tables, comments)

    def print_tables(self) -> str:
        """Print what `write_unasked` would append. People append this to files of their own."""
        tables = (table.format(self.file.cluster) for table in self._unasked)
        blocks = [*tables, *self._comment_out_doubts()]
        _print_toml(blocks)
        if self.file.beginning:
            also = ", and these tables" if blocks else ""
            return (
                f"Nothing was changed. --write creates {self._name} with this run's settings{also}."
            )
        if not blocks:
            return f"Nothing to add to {self._name}."
        if self.file.is_special:
            return "Nothing was changed. Add this to your config file."
        return f"Nothing was changed. --write appends this to {self._name}."

    @property
    def _name(self) -> str:
        return safe(str(self.file.path))

    @property
    def _answers(self) -> list[LockTable]:
        return [proposal.answer for proposal in self.proposals if proposal.answer]

    @property
    def _unasked(self) -> list[LockTable]:
        return self._answers + [
            LockTable(p.family, Limits(max_hold_s=p.limit_s), explain_limit(p.family))
            for p in self.proposals
            if p.limit_s and not p.doubt
        ]

    def _confine(self, tables: Sequence[LockTable], interview: Interview) -> Iterator[LockTable]:
        """Yield the tables, but by name where a pattern would override another, old or new."""
        for table in tables:
            family, overridden = table.family, None
            if family.scope is Scope.PATTERN:
                others = (other.rule for other in tables if other is not table)
                policy = replace(self.policy, rules=merge_rules((*self.policy.rules, *others)))
                overridden = find_overridden_table(table.rule, family.example, policy)
            if overridden:
                interview.say(f"\n{explain_replaced_pattern(family.subject, overridden)}")
                yield from (replace(table, family=one) for one in split_by_name(family))
            else:
                yield table

    def _comment_out_doubts(self) -> Iterator[str]:
        """Yield a table that is safe to uncomment for each doubt, unless the file has it."""
        for proposal in self._list_confined_doubts():
            lines = LockTable(proposal.family, Limits()).list_lines(self.file.cluster)
            heading = "".join(f"# {line}\n" for line in lines)
            if heading in self.file.text or proposal.family.has_own_table:
                continue
            settings, advice = "", "For a job, set max_hold above its longest run."
            if proposal.may_be_leader:
                settings += f"# {format_settings(LEADER)[0]}  # a leader\n"
            if proposal.limit_s:
                settings += f"# {format_settings({'max_hold': proposal.limit_s})[0]}  # a job\n"
                advice = "Uncomment one setting if it fits."
            comment = format_comment(f"{explain_doubt(proposal)} {advice}")
            yield "\n".join((*comment, heading + settings))

    def _list_confined_doubts(self) -> Iterator[Proposal]:
        """Yield each doubt as it is, or one per lock if its pattern would override a table."""
        for proposal in (proposal for proposal in self.proposals if proposal.doubt):
            family, job = proposal.family, Limits(max_hold_s=proposal.limit_s or 1.0)
            rules = (LockTable(family, limits).rule for limits in (LEADER, job))
            if any(find_overridden_table(rule, family.example, self.policy) for rule in rules):
                yield from (replace(proposal, family=f, other=None) for f in split_by_name(family))
            else:
                yield proposal

    def _describe_write(self, tables: Sequence[LockTable], comments: Sequence[str]) -> str:
        changed = sum(bool(self.file.find_limit_lines(table)) for table in tables)
        numbers = {"table": len(tables) - changed, "commented-out table": len(comments)}
        added = " and ".join(count(number, noun) for noun, number in numbers.items() if number)
        if self.file.is_new:
            return f"Created {self._name}{added and f' with {added}'}."
        if changed:
            also = added and f", and added {added}"
            return f"Changed {count(changed, 'limit')} in {self._name}{also}."
        return f"Added {added} to {self._name}."


def _print_toml(blocks: Sequence[str]) -> None:
    """Print TOML, which is UTF-8 in every locale."""

    def write(out: TextIO) -> None:
        if buffer := getattr(out, "buffer", None):
            buffer.write("\n".join(blocks).encode())
        else:
            out.write("\n".join(blocks))

    write_output("the tables", write)
