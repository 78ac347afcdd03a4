"""The one search of the dashboard: the list below the command line, with the commands and actions that match a text.

Its order is:

1. the typed command, or else the actions whose key or whole name is the text;
2. the ways to complete the text as a command;
3. the other actions that match, including those of other views;
4. the commands that match by a synonym or their description.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from dfs_tui.app.action_search import found_actions, has_key, has_name
from dfs_tui.app.command_parser import ALIASES, COMMANDS, CommandSpec, command_or_none
from dfs_tui.keymap import VIEW_NAMES, Action, describe_scope, in_view, key_name
from dfs_tui.widgets.path_completion import CommandCompletion

if TYPE_CHECKING:
    from dfs_tui.app.dashboard import DfsApp

ACTION_SIGN = "!"  # precedes the id of an action in the line of an offer
COMMAND_SYNONYMS: Mapping[str, str] = {
    "guide": "tutorial tour introduction",
    "chaos": "crash failure monkey",
    "collect": "gc unused",
    "scrub": "bitrot corruption",
    "demo": "example try",
}
_KEY_WIDTH = 7


def offers_for(app: DfsApp, text: str, completions: Sequence[CommandCompletion]) -> list[CommandCompletion]:
    """Return the rows for `text`. `completions` are the ways to continue it as a command."""
    text = text.strip()
    actions = found_actions(app, text)
    command = command_or_none(text)
    leading = []
    # "sync now" and "K" would also pass as commands, but nobody means a filter or an abbreviation by them.
    if command is None or " " in text or text.isupper():
        leading = [action for action in actions if has_key(action, text) or has_name(action, text)]
    offers = [_action_offer(app, action, text) for action in leading]
    offers += completions
    results = [_action_offer(app, action, text) for action in actions if action not in leading]
    completed = {offer.line for offer in completions}
    for spec in _commands_without_action(app):
        if spec.name not in completed and _describes(spec, text):
            results.append(CommandCompletion(spec.name, spec.text, spec.usage, is_result=True))
    if command is not None and results and not offers:  # or enter would run the first result
        offers.append(CommandCompletion(text, command.spec.text))
    return offers + [result for result in results if result.line != text]


def _action_offer(app: DfsApp, action: Action, text: str) -> CommandCompletion:
    does = action.text
    if not in_view(action, app.key_context):
        does = f"{describe_scope(action)}: {does}"
    elif not app.can_do(action.id):
        does = f"not possible now: {does}"
    key = app.settings.table.first_key(action.id)
    if text in map(key_name, action.keys):
        key = text
    shown = f"{key:<{_KEY_WIDTH}} {app.label_of(action.id)}"
    return CommandCompletion(ACTION_SIGN + action.id, does, shown, is_result=True)


def _commands_without_action(app: DfsApp) -> list[CommandSpec]:
    """Return the commands that the search does not already find as an action of the same name."""
    action_names = {*app.settings.table.by_id, *VIEW_NAMES}
    return [spec for spec in COMMANDS if spec.name not in action_names]


def _describes(spec: CommandSpec, text: str) -> bool:
    """Return whether each word of `text` begins a word of the command's names, synonyms or description."""
    aliases = [alias for alias, name in ALIASES.items() if name == spec.name]
    known = [spec.name, *aliases, *COMMAND_SYNONYMS.get(spec.name, "").split(), *spec.text.casefold().split()]
    return all(any(word.startswith(typed) for word in known) for typed in text.casefold().split())
