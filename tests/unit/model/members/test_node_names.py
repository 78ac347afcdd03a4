"""Node names: which are valid, how equal names get distinct labels, and how a typed name is resolved."""

import pytest

from dfs_core.errors import InvalidInput
from dfs_core.limits import NODE_NAME_BYTES_MAX
from dfs_core.model.ids import NodeId
from dfs_core.model.members.node_names import (
    check_name,
    clean_name,
    labels_of,
    no_match_error,
    own_name,
    resolve_node,
)
from dfs_core.problems.advice import with_labels

ONE, TWO, THREE = (NodeId(bytes.fromhex(start) + bytes(29)) for start in ("1a2b3c", "1a2bff", "9f0000"))


@pytest.mark.parametrize("name", ["nas", "Küche", "büro-2", "rack1.node_7", "日本", "cafe", "x" * NODE_NAME_BYTES_MAX])
def test_an_ordinary_name_is_accepted_as_it_is(name):
    assert check_name(name) == clean_name(name) == name


@pytest.mark.parametrize(
    ("name", "cleaned"),
    [
        ("", ""),
        ("my nas", "my-nas"),
        ("-rf", "rf"),
        ("a\x1b[31mb", "a--31mb"),
        ("line\nbreak", "line-break"),
        ("a\u202eb", "a-b"),
        ("a$(ls)b", "a--ls-b"),
        ("nas.", "nas"),
        ("ü" * NODE_NAME_BYTES_MAX, "ü" * (NODE_NAME_BYTES_MAX // 2)),
        ("1a2b3c4d5e6f", ""),
        ("DEADBEEF", ""),
        ("localhost", ""),
    ],
)
def test_an_invalid_name_is_refused_when_typed_and_cleaned_otherwise(name, cleaned):
    with pytest.raises(InvalidInput, match="name"):
        check_name(name)
    assert clean_name(name) == cleaned


def test_a_node_is_called_like_its_host_unless_it_has_a_name():
    assert own_name("attic", "nas.home.example") == "attic"
    assert own_name("", "nas.home.example") == "nas"
    assert own_name("", "0c5e9a7b1f22") == "", "a container"


def test_equal_names_are_distinguished_by_an_id_suffix():
    assert labels_of({ONE: "nas", TWO: "attic", THREE: ""}) == {ONE: "nas", TWO: "attic", THREE: "9f0000000000"}
    assert labels_of({ONE: "nas", TWO: "attic", THREE: "NAS"}) == {ONE: "nas-1a2b", TWO: "attic", THREE: "NAS-9f00"}
    assert labels_of({ONE: "nas", TWO: "nas"}) == {ONE: "nas-1a2b3", TWO: "nas-1a2bf"}


@pytest.mark.parametrize(
    ("typed", "labels", "found"),
    [
        ("nas", ["nas"], [ONE]),
        ("NAS", ["nas"], [ONE]),
        ("na", ["nas"], []),
        ("1a2b", ["nas"], [ONE]),
        ("1A2B3C", ["nas"], [ONE]),
        ("1a2c", ["nas"], []),
        ("1a2b", ["nas", "attic"], [ONE, TWO]),
        ("1a2", ["nas"], []),  # a name that no node has any more
        ("1a2b", ["nas", "attic", "1a2b"], [THREE]),
        ("1a2b", ["nas", "1a2b-1a2bff", "1a2b-9f00"], []),  # several have this name
        ("nas-1a2b", ["nas-1a2b"], [ONE]),
        ("nas", ["nas-1a2b"], []),  # another one has this name as well
        ("nas-1a2b", ["nas"], [ONE]),  # the other one was removed
        ("nas-1a2b", ["nas", "attic", "nas-1a2b"], [THREE]),
        ("nas-9f00", ["nas"], []),
        ("nas-1a", ["nas"], []),
        ("rack", ["rack-2"], []),
    ],
)
def test_a_node_is_found_by_its_label_its_name_or_an_id_prefix(typed, labels, found):
    members = zip(map(str, (ONE, TWO, THREE)), labels, strict=False)
    assert resolve_node(typed, members) == [str(node) for node in found]


def test_a_name_of_several_machines_matches_none_and_the_error_lists_them():
    members = [(str(ONE), "nas-1a2b"), (str(THREE), "NAS-9f00"), (str(TWO), "nas-old")]
    assert no_match_error("Nas", members) == "several machines are called 'Nas': nas-1a2b, NAS-9f00"
    assert no_match_error("attic", members) == "no node is called 'attic', and no id starts with that"
    assert no_match_error("1A", members) == "no node is called '1A', and a node id prefix needs at least 4 digits"


def test_labels_replace_the_ids_of_members_in_a_text_and_nothing_else():
    labels = {ONE.short: "nas"}.get
    numbered = {"a" * 12: "n10", "b" * 12: "n2"}
    assert with_labels(f"down: {', '.join(numbered)}", numbered.get) == "down: n2, n10"
    assert with_labels(f"{ONE.short}: no answer; {ONE} is down", labels) == "nas: no answer; nas is down"
    for text in (f"chunk {THREE.short}", f"x{ONE.short}", f"{ONE.short}0", str(ONE)[:40]):
        assert with_labels(text, labels) == text


@pytest.mark.parametrize("command", ["'dfs-core remove {}'", "'sudo dfs-core drain {} --undo'", "--destroyed {}"])
def test_a_suggested_command_keeps_the_id_and_so_survives_a_rename(command):
    text = f"{{}}'s disk is gone → run {command.format(ONE.short)} on {{}}"
    assert with_labels(text.format(ONE.short, ONE.short), {ONE.short: "nas"}.get) == text.format("nas", "nas")
