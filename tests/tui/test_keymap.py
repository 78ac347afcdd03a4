"""The keymap, from which the bindings, the footer hints, the help and the docs derive."""

import pytest

from dfs_tui.app.dashboard import DfsApp
from dfs_tui.keymap import (
    ACTIONS,
    BOARD,
    DEFAULT_KEY_TABLE,
    RECONNECTING,
    UNCONNECTED,
    VIEWS,
    fit_hints,
    in_view,
    overlay,
    shown_keys,
)


@pytest.mark.parametrize("view", [name for name, _, _ in VIEWS])
def test_each_key_has_one_action_in_a_view(view):
    own = [key for action in ACTIONS if view in action.views for key in action.keys]
    everywhere = [key for action in ACTIONS if not action.views for key in action.keys]
    assert len(own) == len(set(own))
    assert len(everywhere) == len(set(everywhere))


def test_a_view_may_give_a_key_its_own_meaning():
    for key in DEFAULT_KEY_TABLE.keys:
        for view, _, _ in VIEWS:
            action = DEFAULT_KEY_TABLE.action_for(key, view)
            others = [a for a in ACTIONS if key in a.keys and view in a.views]
            assert not others or action in others


def test_the_recovery_view_has_the_keys_of_the_home_screen_and_two_more():
    own = {"left_square_bracket": "limit_less", "right_square_bracket": "limit_more"}
    assert {key: DEFAULT_KEY_TABLE.action_for(key, BOARD).id for key in own} == own
    assert DEFAULT_KEY_TABLE.action_for("left_square_bracket", "cluster").id == "go_back"
    for key in set(DEFAULT_KEY_TABLE.keys) - set(own):
        assert DEFAULT_KEY_TABLE.action_for(key, BOARD) is DEFAULT_KEY_TABLE.action_for(key, "cluster")
    assert {action.id for action in DEFAULT_KEY_TABLE.hints("cluster")} < {
        action.id for action in DEFAULT_KEY_TABLE.hints(BOARD)
    }


@pytest.mark.parametrize("view", [name for name, _, _ in VIEWS])
def test_while_reconnecting_three_keys_change_their_action(view):
    own = {"r": "try_now", "e": "edit_place", "escape": "stop_trying"}
    for key in DEFAULT_KEY_TABLE.keys:
        expected = own[key] if key in own else DEFAULT_KEY_TABLE.action_for(key, view).id
        assert DEFAULT_KEY_TABLE.action_for(key, overlay(RECONNECTING, view)).id == expected
    assert DEFAULT_KEY_TABLE.action_for("escape", overlay(UNCONNECTED, view)).id == "back"
    assert [action.id for action in DEFAULT_KEY_TABLE.hints(overlay(RECONNECTING, view))] == [
        *own.values(),
        "quit",
        "help",
    ]
    for action in ACTIONS:
        assert in_view(action, overlay(RECONNECTING, view)) == (in_view(action, view) or action.id in own.values())
    assert not any(in_view(DEFAULT_KEY_TABLE.by_id[name], view) for name in own.values())


def test_every_key_is_bound_and_only_quitting_works_in_fields():
    bound = {binding.key: binding for binding in DfsApp.BINDINGS}
    assert set(bound) == {key for action in ACTIONS for key in action.keys}
    assert {key for key, binding in bound.items() if binding.priority} == {"ctrl+c", "ctrl+q"}


def test_actions_that_change_the_cluster_need_upper_case_ctrl_or_an_answer():
    asks = {
        "store",
        "store_these",
        "add",
        "again",
        "actions",
        "worker_actions",
        "revoke",
        "new_name",
        "new_folder",
        "remove",
    }
    seen = {"limit_less", "limit_more", "undo", "paste"}  # they say what they do, and another key takes it back
    for action in ACTIONS:
        if not action.reads and action.id not in asks | seen:
            assert all(key.isupper() or key.startswith("ctrl+") for key in action.keys), action.id


@pytest.mark.parametrize("view", [name for name, _, _ in VIEWS])
def test_hints_fit_and_end_with_help(view):
    for width in range(8, 130, 3):
        shown, cut = fit_hints(DEFAULT_KEY_TABLE.hints(view), width, "…")
        said = [f"{shown_keys(action).split()[0]} {action.label}" for action in shown]
        length = sum(len(text) for text in said) + 2 * (len(said) - 1) + (3 if cut else 0)
        assert length <= max(width, len(said[-1]) + 3 * cut)
        assert shown[-1].id == "help"
        assert cut == (len(shown) < len(DEFAULT_KEY_TABLE.hints(view)))


def test_hints_offer_only_what_works_in_the_view():
    assert "kill" not in {action.id for action in DEFAULT_KEY_TABLE.hints("keys")}
    assert "remove" in {action.id for action in DEFAULT_KEY_TABLE.hints("keys")}
    assert {"kill", "start", "add"} <= {action.id for action in DEFAULT_KEY_TABLE.hints("cluster")}
    assert not {"kill", "start", "stop", "add"} & {
        action.id for action in DEFAULT_KEY_TABLE.hints("cluster", runs_nodes=False)
    }
    assert in_view(DEFAULT_KEY_TABLE.by_id["store"], "logs")
    assert "view_timeline" in {action.id for action in DEFAULT_KEY_TABLE.hints("activity")}
    assert "view_timeline" not in {action.id for action in DEFAULT_KEY_TABLE.hints("timeline")}, "it is on screen"
