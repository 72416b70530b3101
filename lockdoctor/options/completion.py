"""Shell completion: cluster names, and our changes to typer's completion."""

from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import typer
from typer.completion import get_completion_script  # type: ignore[attr-defined]

from lockdoctor.errors import ConfigError

type ClusterNames = Callable[[Path | None], list[str]]
"""Returns the cluster names in a config file, or in the default file if given None."""

SHELLS = ("bash", "zsh", "fish")

_REGISTRATION = "compdef _lockdoctor_completion lockdoctor"
"""The line in typer's zsh completion script that fails if compinit has not run yet."""

_DEFERRED_REGISTRATION = f"""\
if (( $+functions[compdef] )); then
  {_REGISTRATION}
else
  _lockdoctor_later() {{
    precmd_functions=(${{precmd_functions:#_lockdoctor_later}})
    (( $+functions[compdef] )) || {{ autoload -Uz compinit && compinit -i }}
    {_REGISTRATION}
  }}
  precmd_functions+=(_lockdoctor_later)
fi"""
"""
Replaces that line. Before compinit, it defers registration to the first prompt, because a later
compinit in .zshrc would drop it.
"""


class CompletionItem(NamedTuple):
    """A completion candidate, with the same fields as click's CompletionItem."""

    value: str
    help: None = None
    type: str = "plain"


def complete_cluster_name(ctx: typer.Context, incomplete: str) -> list[str]:
    """Complete --cluster. cli/main passes the function that reads the names as `ctx.obj`."""
    read: ClusterNames | None = ctx.find_root().obj
    names = [] if read is None else read(ctx.params.get("config"))
    return [name for name in names if name.startswith(incomplete)]


def strip_completion_help(items: list[Any]) -> list[Any]:
    """
    Strip the help from completion items.

    typer renders it with rich, which drops [clusters.NAME] as markup and wraps long lines. fish
    would offer each continuation line as a completion.
    """
    for item in items:
        item.help = None
    return items


def completion_script(words: list[str], variable: str) -> str:
    """
    Return the script for `lockdoctor completion SHELL`, given the words after `completion`.

    Args:
        variable: The environment variable with which the script asks for completions.
    """
    if len(words) != 1 or words[0] not in SHELLS:
        raise ConfigError(
            "Name one shell: bash, zsh or fish. For example: `source <(lockdoctor completion bash)`"
        )
    script = get_completion_script(prog_name="lockdoctor", complete_var=variable, shell=words[0])
    return script.replace(_REGISTRATION, _DEFERRED_REGISTRATION)
