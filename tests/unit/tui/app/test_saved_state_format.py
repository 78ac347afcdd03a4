"""The saved state round-trips through JSON, and damaged values fall back to their defaults."""

import json

from hypothesis import given
from hypothesis import strategies as st

from dfs_tui.app.saved_state_format import COMMANDS_MAX, SavedState, merge_states, parse_state, state_to_json
from dfs_tui.files.state import COLUMNS

SOME = SavedState("keys", "size", True, "nord", -1, True, ("up 3", "keys /größe"), "~/größe/", "instant")


def test_saved_settings_round_trip():
    for kept in (SOME, SavedState(), SavedState(place="/old/caf\udce9/")):  # a path that is no UTF-8
        assert parse_state(state_to_json(kept).encode().decode()) == (kept, "")


@given(st.text() | st.recursive(st.none() | st.booleans() | st.integers() | st.text(), st.lists).map(json.dumps))
def test_invalid_saved_settings_give_the_defaults_and_a_message(text):
    found, said = parse_state(text)
    assert found == SavedState()
    assert said


@given(
    st.dictionaries(st.sampled_from([*SavedState.__dataclass_fields__, "new"]), st.integers() | st.text() | st.none())
)
def test_an_invalid_field_has_its_default_and_the_others_are_kept(fields):
    found, _ = parse_state(json.dumps({"dfs_dashboard": 1, **fields}))
    assert found.sort in COLUMNS
    for name, field in SavedState.__dataclass_fields__.items():
        assert type(getattr(found, name)) is type(field.default), name


def test_an_invalid_field_is_named():
    document = json.dumps({"dfs_dashboard": 1, "sort": "weather", "theme": "nord"})
    assert parse_state(document) == (SavedState(theme="nord"), "the state file has invalid values for: sort")


def test_a_limited_number_of_the_newest_commands_is_saved():
    many = SavedState(commands=tuple(f"c{number}" for number in range(COMMANDS_MAX + 5)))
    found, _ = parse_state(state_to_json(many))
    assert len(found.commands) == COMMANDS_MAX
    assert found.commands[-1] == many.commands[-1]


def test_a_command_that_was_used_again_is_the_newest():
    there = SavedState(commands=("a", "b", "c", "theirs"))
    before, now = SavedState(commands=("a", "b", "c")), SavedState(commands=("a", "c", "b", "ours"))
    assert merge_states(there, before, now).commands == ("a", "c", "theirs", "b", "ours")
