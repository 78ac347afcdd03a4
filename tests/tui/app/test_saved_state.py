"""The saved state round-trips through JSON, and damaged values fall back to their defaults."""

import json

from hypothesis import given
from hypothesis import strategies as st

from dfs_tui.app.saved_state import COMMANDS_MAX, SavedSettings, merged, understood, written
from dfs_tui.files.state import COLUMNS

SOME = SavedSettings("keys", "size", True, "nord", -1, True, ("up 3", "keys /größe"), "~/größe/", "instant")


def test_saved_settings_round_trip():
    for kept in (SOME, SavedSettings(), SavedSettings(place="/old/caf\udce9/")):  # a path that is no UTF-8
        assert understood(written(kept).encode().decode()) == (kept, "")


@given(st.text() | st.recursive(st.none() | st.booleans() | st.integers() | st.text(), st.lists).map(json.dumps))
def test_invalid_saved_settings_give_the_defaults_and_a_message(text):
    found, said = understood(text)
    assert found == SavedSettings()
    assert said


@given(
    st.dictionaries(
        st.sampled_from([*SavedSettings.__dataclass_fields__, "new"]), st.integers() | st.text() | st.none()
    )
)
def test_an_invalid_field_has_its_default_and_the_others_are_kept(fields):
    found, _ = understood(json.dumps({"dfs_dashboard": 1, **fields}))
    assert found.sort in COLUMNS
    for name, field in SavedSettings.__dataclass_fields__.items():
        assert type(getattr(found, name)) is type(field.default), name


def test_an_invalid_field_is_named():
    document = json.dumps({"dfs_dashboard": 1, "sort": "weather", "theme": "nord"})
    assert understood(document) == (SavedSettings(theme="nord"), "invalid values: sort")


def test_a_limited_number_of_the_newest_commands_is_saved():
    many = SavedSettings(commands=tuple(f"c{number}" for number in range(COMMANDS_MAX + 5)))
    found, _ = understood(written(many))
    assert len(found.commands) == COMMANDS_MAX
    assert found.commands[-1] == many.commands[-1]


def test_a_command_that_was_used_again_is_the_newest():
    there = SavedSettings(commands=("a", "b", "c", "theirs"))
    before, now = SavedSettings(commands=("a", "b", "c")), SavedSettings(commands=("a", "c", "b", "ours"))
    assert merged(there, before, now).commands == ("a", "c", "theirs", "b", "ours")
