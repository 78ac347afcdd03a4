"""Ids, keys, and arguments that accept either one value or a list."""

from typing import NamedTuple

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dfs_core.errors import InvalidInput
from dfs_core.limits import KEY_BYTES_MAX
from dfs_core.model.ids import PARTITION_COUNT, Address, ClusterId, NodeId, VersionId, as_list, check_key

IDS = [(Address, 32), (NodeId, 32), (ClusterId, 16), (VersionId, 16)]


@pytest.mark.parametrize(("kind", "size"), IDS)
def test_an_id_round_trips_as_lower_case_hex(kind, size):
    made = kind(bytes(range(200, 200 + size)))
    assert str(made) == bytes(range(200, 200 + size)).hex()
    assert kind.parse(str(made)) == made


@pytest.mark.parametrize(("kind", "size"), IDS)
def test_an_id_has_exactly_its_size(kind, size):
    for wrong in (0, size - 1, size + 1):
        with pytest.raises(InvalidInput, match=f"{size} bytes, got {wrong}"):
            kind(b"x" * wrong)
    for mutable in (bytearray(size), memoryview(bytes(size))):
        with pytest.raises(InvalidInput):
            kind(mutable)


@pytest.mark.parametrize(
    "text",
    ["", "ab", "g" * 64, "../" * 21 + "a", "ab " * 32, " " + "ab" * 32, "ab" * 32 + "\n", "ab" * 31 + "\u0661\u0661"],
)
def test_any_other_form_than_lower_case_hex_is_refused(text):
    with pytest.raises(InvalidInput):
        NodeId.parse(text)


@given(st.text(max_size=80))
def test_parsing_any_text_gives_an_id_or_invalid_input(text):
    try:
        made = VersionId.parse(text)
    except InvalidInput:
        return
    assert str(made) == text.lower()


def test_ids_of_different_kinds_are_unequal_and_unordered():
    assert len({NodeId(b"a" * 32), Address(b"a" * 32), NodeId(b"a" * 32)}) == 2
    assert NodeId(b"a" * 32) < NodeId(b"b" * 32)
    with pytest.raises(TypeError):
        sorted([NodeId(b"b" * 32), Address(b"a" * 32)])


def test_a_repr_is_short():
    assert repr(NodeId(b"\xab" * 32)) == "NodeId(abababababab)"
    assert NodeId(b"\xab" * 32).short == "abababababab"


def test_a_partition_is_the_first_three_hex_digits():
    for text in ("000", "abc", "fff"):
        address = Address.parse(text + "7" * 61)
        assert f"{address.partition:03x}" == text
        assert 0 <= address.partition < PARTITION_COUNT


@pytest.mark.parametrize(
    "key",
    ["a", "photos/2024/a.jpg", "-rf", "a b", "two\nlines", "…/ünï/日本", ".hidden", "..a", "a..", "x" * KEY_BYTES_MAX],
)
def test_unusual_keys_are_accepted(key):
    assert check_key(key) == key


@pytest.mark.parametrize(
    "key",
    [
        "", "/", "/etc/passwd", "a/", "a//b", ".", "..", "../a", "a/../b", "a/.", "nul\0", "half a \ud800 pair",
        "x" * (KEY_BYTES_MAX + 1), "é" * (KEY_BYTES_MAX // 2 + 1),
    ],
)  # fmt: skip
def test_a_key_that_could_leave_its_folder_or_is_not_valid_text_is_refused(key):
    with pytest.raises(InvalidInput):
        check_key(key)


@given(st.text(max_size=40))
def test_a_key_written_below_a_folder_stays_below_it(text):
    try:
        parts = check_key(text).split("/")
    except InvalidInput:
        return
    depth = 0
    for part in parts:
        depth += {"..": -1, ".": 0, "": 0}.get(part, 1)
        assert depth > 0


class Pair(NamedTuple):
    one: str
    other: str


@pytest.mark.parametrize(
    ("given", "kind", "found"),
    [
        ("ab", str, ["ab"]),
        ("", str, [""]),
        (["ab", "c"], str, ["ab", "c"]),
        (("ab",), str, ["ab"]),
        ([], str, []),
        ({"ab": 1}, str, ["ab"]),
        ((letter for letter in "ab"), str, ["a", "b"]),
        (Pair("a", "b"), Pair, [Pair("a", "b")]),
        ([Pair("a", "b")], Pair, [Pair("a", "b")]),
    ],
)
def test_one_value_or_a_list_is_accepted(given, kind, found):
    assert as_list(given, kind) == found


@pytest.mark.parametrize(("given", "kind"), [(b"ab", str), (7, str), (None, str), ([b"ab"], str), ("ab", Pair)])
def test_a_value_of_another_type_is_a_type_error(given, kind):
    with pytest.raises(TypeError, match=kind.__name__):
        as_list(given, kind)
