"""The keymap, from which the bindings, the footer hints, the help and the docs derive."""

from collections import defaultdict
from itertools import product

from dfs_tui.app.dashboard import DfsApp
from dfs_tui.keymap import (
    ACTIONS,
    BASE_VIEW,
    CLUSTERS,
    DEFAULT_KEY_TABLE,
    MACHINE,
    RECONNECTING,
    UNCONNECTED,
    VIEW_NAMES,
    fit_hints,
    in_view,
    overlay,
    parse_key,
    shown_keys,
)
from dfs_tui.widgets.table import NAVIGATION_KEYS

PANES = [name for name in VIEW_NAMES if name != CLUSTERS]
CONTEXTS = [*dict.fromkeys([*PANES, *BASE_VIEW, MACHINE])]
CONTEXTS += [overlay(mode, view) for mode in (RECONNECTING, UNCONNECTED) for view in CONTEXTS]
# The keys that move the cursor, scroll or change the place in vim, yazi or lazygit.
MOVING_ELSEWHERE = {*"hjklgGHJKLMwWbBeEfFtTnN0", *(f"ctrl+{key}" for key in "bdefinopuy"), *NAVIGATION_KEYS}
MOVING_ELSEWHERE |= {"backspace", "space", "tab", "minus", "plus", "left_square_bracket", "right_square_bracket"}


def test_each_key_has_one_meaning():
    verbs = defaultdict(set)
    for action in ACTIONS:
        for key in action.keys:
            verbs[key].add(action.label.split()[0])
    assert {key: found for key, found in verbs.items() if len(found) > 1} == {}
    assert {key: verbs[key] for key in NAVIGATION_KEYS if key in verbs} == {"enter": {"Open"}}


def test_each_key_has_one_action_in_a_view():
    for view in CONTEXTS:
        if "/" not in view:
            own = [key for action in ACTIONS if action.views and in_view(action, view) for key in action.keys]
            assert len(own) == len(set(own)), view
    everywhere = [key for action in ACTIONS if not action.views for key in action.keys]
    assert len(everywhere) == len(set(everywhere))


def test_no_key_that_moves_in_other_programs_destroys_anything():
    changing = {action.id for action in ACTIONS if not action.reads and MOVING_ELSEWHERE & set(action.keys)}
    assert changing == {"share", "share_folders", "s3", "recovery", "unlock"}, "they open a dialog, and remove nothing"


async def test_the_menu_of_each_view_has_its_actions_without_a_key_and_no_keys_of_its_own(drive):
    for view in PANES:
        drive.app.enter(view)
        await drive.press("a")
        shown = " ".join(drive.text.split())
        for action in ACTIONS:
            if action.in_menu and in_view(action, view):
                assert (f" {action.label} " in shown) == drive.app.can_do(action.id), view
        for item in drive.menu_items:
            assert not item.key or DEFAULT_KEY_TABLE.action_for(parse_key(item.key), view).id == item.id
        await drive.press("a", "escape")
        assert not drive.app.bridge.activity.entries, "a second a chooses nothing"


def test_while_reconnecting_the_footer_offers_only_what_works():
    hints = DEFAULT_KEY_TABLE.hints(overlay(RECONNECTING, "keys"))
    assert [action.id for action in hints] == ["try_now", "edit_place", "stop_trying", "help", "quit"]
    assert DEFAULT_KEY_TABLE.action_for("R", overlay(UNCONNECTED, "transfers")).id == "try_now"


def test_every_key_is_bound_and_only_quitting_works_in_fields():
    bound = {binding.key: binding for binding in DfsApp.BINDINGS}
    assert set(bound) == {key for action in ACTIONS for key in action.keys}
    assert {key for key, binding in bound.items() if binding.priority} == {"ctrl+c", "ctrl+q"}


def test_actions_that_change_the_cluster_need_upper_case_ctrl_or_an_answer():
    asks = {
        "store",
        "store_these",
        "actions",
        "worker_actions",
        "revoke",
        "new_name",
        "new_folder",
        "remove",
    }
    seen = {"undo", "paste"}  # they say what they do, and another key takes it back
    for action in ACTIONS:
        if not action.reads and action.id not in asks | seen:
            assert all(key.isupper() or key.startswith("ctrl+") for key in action.keys), action.id


def test_hints_fit_and_end_with_help_and_quit():
    for view, width in product(CONTEXTS, range(14, 130, 7)):
        shown = fit_hints(DEFAULT_KEY_TABLE.hints(view), width)
        assert len("  ".join(f"{shown_keys(action).split()[0]} {action.label}" for action in shown)) <= width
        assert [action.id for action in shown[-2:]] == ["help", "quit"]
