"""Runs `show`: settings, the run, the page and its copies in files."""

from __future__ import annotations

import os
from functools import partial

from msgspec.structs import replace

from lockdoctor.commands.show.explain_kind import run_explain_kind
from lockdoctor.commands.show.options import ShowFlags
from lockdoctor.errors import ConfigError, NotFoundError
from lockdoctor.files import kinds as file_kinds
from lockdoctor.files.outputs import require_place, write_file
from lockdoctor.history.settings import history_path
from lockdoctor.locks.leases import lease_id_of
from lockdoctor.locks.policy import Policy
from lockdoctor.pages.json.report import write_document
from lockdoctor.pages.svg import WIDTH, svg
from lockdoctor.pages.table.show import show_parts
from lockdoctor.runtime.config.file import find_config, read_config
from lockdoctor.runtime.config.given import given_flags
from lockdoctor.runtime.exit_codes import ExitStatus, show_status
from lockdoctor.runtime.options.processes import only_addresses
from lockdoctor.runtime.terminal import print_message, width, write_result
from lockdoctor.scan.run import MARGIN_S, RunDependencies, examine, settings_of, write_html
from lockdoctor.scan.steps.named import NamedRequest, Subject, examine_named
from lockdoctor.treatment.record.file import FileJournal, journal_path
from lockdoctor.treatment.record.not_found import known, not_found_text


def run_show(flags: ShowFlags) -> ExitStatus:
    """Watch one lock or lease, and print its page."""
    file = read_config(find_config(flags.config, os.environ))
    name = os.fsencode(flags.subject)  # the exact bytes of the command line
    files = [
        (kind, path)
        for kind, path in ((file_kinds.HTML, flags.html), (file_kinds.SVG, flags.svg))
        if path is not None
    ]
    for kind, path in files:
        require_place(path, kind)
    policy = Policy(rules=file.rules, overrides=flags.limits(), recipes=file.book)
    if flags.explain_kind:
        if not name:
            raise ConfigError("No key given. Add the name of a key.")
        if files:
            raise ConfigError("--explain-kind writes no file. Leave out --html and --svg.")
        settings = settings_of(flags, file, os.environ)
        named = replace(policy, named=frozenset({name}))
        return run_explain_kind(settings, name, named, flags.format)
    request = NamedRequest(
        subjects=(Subject(name=name, lease_id=lease_id_of(flags.subject)),),
        policy=policy,
        window_s=flags.window_s,
        command="show",
        whole_queue=True,
    )
    settings = settings_of(flags, file, os.environ)
    dependencies = RunDependencies(
        history=history_path(flags, os.environ),
        acceptances=file.acceptances,
        others=only_addresses(flags),
        given=given_flags(flags, settings, os.environ),
        quiet=flags.quiet,
    )
    try:
        examined = examine(
            settings, request, dependencies, flags.window_s + MARGIN_S, examine_named
        )
    except NotFoundError as missing:
        cluster_id = settings.identity.cluster_id
        journal = FileJournal(journal_path(None, os.environ))
        stored = known(name, cluster_id, dependencies.history, journal)
        raise NotFoundError(not_found_text(missing, stored, dependencies.given)) from missing
    report = examined.report
    try:
        page = show_parts(report, width())
        write_result(flags.format, "the page", partial(write_document, report), page)
    finally:  # as in a scan
        if flags.html:
            write_html(report, flags.html, name)
        if flags.svg:
            picture = svg(show_parts(report, WIDTH))
            write_file(flags.svg, file_kinds.SVG, lambda out: out.write(picture))
            print_message(f"Written: {flags.svg}")
    return show_status(report, by_signal=examined.by_signal)
