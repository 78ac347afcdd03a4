"""Parsing and completion of the dashboard's command line."""

import shlex
from pathlib import Path

import click
import pytest
from hypothesis import given
from hypothesis import strategies as st

from dfs_core.cli.commands.local import local
from dfs_core.client import IfExists
from dfs_tui.app.command_parser import (
    COMMANDS,
    Command,
    CompletionSources,
    InvalidCommand,
    common_prefix,
    completions,
    matching_keys,
    parse_command,
)
from dfs_tui.cluster.shared_value_types import NewNode
from dfs_tui.nodes.new_node_form import (
    command_line,
    exact_size,
    fields_of,
    parse_add_arguments,
    read_fields,
    wrap_command,
)
from dfs_tui.widgets.path_completion import COMPLETIONS_MAX, CommandCompletion, split

KNOWN = CompletionSources(
    keys=("a b.txt", "photos/1.raw", "photos/2.raw"),
    nodes=("n1", "n2"),
    themes=("nord",),
    sorts=("key", "size"),
    workers=("resync", "scrub"),
    locations=("10.0.0.1:3000", "demo"),
    clusters=("local", "nas.lan:3000"),
)


@pytest.mark.parametrize(
    ("typed", "verb", "words"),
    [
        (":store '/a b' /c", "store", ("/a b", "/c")),
        ("q", "quit", ()),
        ("node kill n3", "node", ("kill", "n3")),
        ("node add", "node", ("add",)),
        ("retr photos/1.raw", "retrieve", ("photos/1.raw",)),
        ("rm it's", "rm", ("it's",)),
        ("get x", "retrieve", ("x",)),
        ("mv in/a b.txt to in/c d.txt", "mv", ("in/a", "b.txt", "to", "in/c d.txt")),
        ("workers pause scrub n1", "workers", ("pause", "scrub", "n1")),
        ("scrub", "scrub", ()),
        ("peers ban n1 n2", "peers", ("ban", "n1", "n2")),
        ("connect nas.lan:7420", "attach", ("nas.lan:7420",)),
        ("up 5", "up", ("5",)),
    ],
)
def test_a_command_line_is_parsed_as(typed, verb, words):
    command = parse_command(typed)
    assert (command.spec.name, command.words) == (verb, words)


@pytest.mark.parametrize(
    ("typed", "said"),
    [
        ("", "Type a command"),
        (":", "Type a command"),
        ("fly", "no command 'fly'"),
        ("workers halt scrub", "Unknown worker action 'halt'"),
        ("peers ban n1", "and two nodes"),
        ("peers shun n1 n2", "disconnect, ban, allow"),
        ("s", "did you mean store or sort or scrub"),
        ("node", "node ACTION [NODE ...]"),
        ("node bake n1", "Unknown node action 'bake'"),
        ("node add tea --port", "'--port' needs a value"),
        ("node add --join dfs1-abc", "secret"),
        ("node add --invitation dfs1-abc", "secret"),
        ("node add tea cup", "Unexpected 'cup'"),
        ("retrieve a --if-exists skip --if-exists replace", "given twice"),
        ("node add --colour red", "Unexpected '--colour'"),
        ("node add --port x", "The port must be a number"),
        ("quit now", "takes no arguments"),
        ("sort", "sort COLUMN"),
        ("attach", "attach PLACE"),
        ("store a.txt as", "'as' needs a value"),
        ("retrieve a.txt to", "'to' needs a value"),
        ("mv a.txt b.txt", "Write 'to' before the new name"),
        ("copies films", "copies needs more"),
        ("copies films 0", "N is 1 to 99"),
        ("copies films many", "N is 1 to 99"),
        ("retrieve a.txt --if-exists", "one of number, skip, replace"),
        ("retrieve a.txt --if-exists ask", "one of number, skip, replace"),
    ],
)
def test_an_invalid_command_says_what_was_expected(typed, said):
    with pytest.raises(InvalidCommand, match=said.replace("[", r"\[").replace("]", r"\]")):
        parse_command(typed)


@pytest.mark.parametrize(
    ("typed", "lines"),
    [
        ("st", ["store"]),
        ("node k", ["node kill"]),
        ("node kill ", ["node kill n1", "node kill n2"]),
        ("node add ", ["node add --port", "node add --folder", "node add --capacity"]),
        ("node add tea --p", ["node add tea --port"]),
        ("node add tea --folder d", []),
        ("theme ", ["theme nord"]),
        ("sort s", ["sort size"]),
        ("drop i", ["drop instant"]),
        ("retrieve ph", ["retrieve photos/1.raw", "retrieve photos/2.raw"]),
        ("retrieve 2.raw", ["retrieve photos/2.raw"]),
        ("retrieve a", ["retrieve 'a b.txt'", "retrieve photos/1.raw", "retrieve photos/2.raw"]),
        ("fly ", []),
        ("keys ph", []),
        ("attach 1", ["attach 10.0.0.1:3000"]),
        ("transfers f", ["transfers failed"]),
        ("repair r", ["repair rate 80M", "repair rate 0"]),
        ("keys /a @n", ["keys /a @nas.lan:3000"]),
        ("nodes @", ["nodes @local", "nodes @nas.lan:3000"]),
        ("keys me@", []),
        ("workers p", ["workers pause", "workers pace"]),
        ("workers pause s", ["workers pause scrub", "workers pause resync"]),
        ("workers pause scrub n", ["workers pause scrub n1", "workers pause scrub n2"]),
        ("workers pace scrub 4 n2", ["workers pace scrub 4 n2"]),
        ("workers pace scrub 4", []),
        ("peers b", ["peers ban"]),
        ("peers ban n1 n", ["peers ban n1 n1", "peers ban n1 n2"]),
    ],
)
def test_a_command_line_is_completed_to(typed, lines):
    assert [offer.line for offer in completions(typed, KNOWN)] == lines


def test_an_empty_line_offers_every_command_and_limits_the_keys():
    assert [offer.line for offer in completions("", KNOWN)] == [verb.name for verb in COMMANDS]
    many = CompletionSources(keys=tuple(f"k{number}" for number in range(5000)))
    assert len(completions("rm k", many)) == COMPLETIONS_MAX


def test_tab_completes_the_common_prefix():
    first, second = (CommandCompletion(f"retrieve photos/{number}.raw") for number in (1, 2))
    assert common_prefix([first, second]) == "retrieve photos/"
    assert common_prefix([first]) == first.line
    assert common_prefix([]) == ""


def test_a_view_has_an_address_that_ends_with_the_cluster():
    command = parse_command(":keys /photos 2024 @nas")
    assert (command.filter, command.cluster, command.line) == ("photos 2024", "nas", "keys /photos 2024 @nas")
    assert parse_command("peers @nas").cluster == "nas"
    assert parse_command("keys me@home").filter == "me@home"
    with pytest.raises(InvalidCommand, match="takes no arguments"):
        parse_command("help @nas")


@pytest.mark.parametrize(
    ("typed", "words", "filtered"),
    [
        ("  :KEYS photos !raw ", (), "photos !raw"),
        ("nodes /down", (), "down"),
        ("nodes state:down", (), "state:down"),
        ("transfers failed", ("failed",), ""),
        ("transfers failed /a b", ("failed",), "a b"),
        ("transfers /failed", (), "failed"),
        ("peers /n1 n3", (), "n1 n3"),
        ("peers ban n1 n3", ("ban", "n1", "n3"), ""),
        ("repair /scrub", (), "scrub"),
        ("repair rate 80M", ("rate", "80M"), ""),
        ("cluster /n1", (), "n1"),
        ("keys /photos/2024", (), "photos/2024"),
        ("activity", (), ""),
    ],
)
def test_text_after_a_slash_is_the_filter_of_a_view(typed, words, filtered):
    command = parse_command(typed)
    assert (command.words, command.filter) == (words, filtered)
    assert parse_command(command.line) == command, "what is kept of it means the same"


def test_the_target_of_a_command_follows_its_last_keyword():
    assert parse_command("store 'a b' c as photos/").split_at("as") == (("a b", "c"), "photos/")
    assert parse_command("store a as b c").split_at("as") == (("a", "as", "b", "c"), "")
    assert parse_command("store").split_at("as") == ((), "")


@given(st.text(max_size=60))
def test_any_line_is_parsed_or_refused(text):
    completions(text, KNOWN)
    split(text)
    try:
        assert isinstance(parse_command(text), Command)
    except InvalidCommand as error:
        assert str(error)


def test_a_completed_key_is_parsed_back_for_any_name():
    for key in ("a b.txt", "it's", '"', "$(x)", "-x"):
        (offer,) = completions("rm ", CompletionSources(keys=(key,)))
        assert parse_command(offer.line).words == (key,)


@pytest.mark.parametrize(
    ("line", "words", "taken"),
    [
        ("retrieve a to /x", ("a", "to", "/x"), IfExists.NUMBER),
        ("retrieve a to /x --if-exists replace", ("a", "to", "/x"), IfExists.REPLACE),
        ("retrieve --if-exists skip a", ("a",), IfExists.SKIP),
    ],
)
def test_options_for_existing_files_are_those_of_dfs_core(line, words, taken):
    command, found = parse_command(line).without_if_exists()
    assert (command.words, found) == (words, taken)


KEYS = dict.fromkeys(("notes.md", "photos/1.raw", "photos/sub/2.raw", "what?", "whats"))


@pytest.mark.parametrize(
    ("words", "found"),
    [
        ("notes.md", ["notes.md"]),
        ("what?", ["what?"]),  # a name, although it has a wildcard
        ("notes", []),
        ("photos/*", ["photos/1.raw", "photos/sub/2.raw"]),
        ("photos/", ["photos/1.raw", "photos/sub/2.raw"]),
        ("*.[mr]*d", ["notes.md"]),
        ("*.gif", []),
    ],
)
def test_a_key_is_found_by_its_name_a_pattern_or_its_folder(words, found):
    assert matching_keys(words, KEYS) == found


FULL = NewNode("tea", "~/my disk/tea", 7421, 500 << 30)


def test_fields_of_a_command_round_trip():
    new, troubles = read_fields(fields_of(FULL))
    assert (new, troubles) == (FULL, {})
    assert read_fields({}) == (NewNode(), {})
    assert read_fields({"name": " tea "}, replaces="n6")[0] == NewNode("tea", replaces="n6")


def test_an_invalid_port_or_size_is_refused():
    for port in ("x", "-1", "74 21", "0", "³"):
        troubles = {"port": "the port must be a number, like 7421"}
        assert read_fields({"port": port, "name": "tea"}) == (NewNode("tea"), troubles)
    for size in ("lots", "5 parsecs", "-3G", "0"):
        assert read_fields({"capacity": size})[1].keys() == {"capacity"}, size


@pytest.mark.parametrize(
    ("size", "words"), [(500 << 30, "500G"), (3 << 39, "1536G"), (1 << 40, "1T"), (1 << 20, "1M"), (3000, "3000")]
)
def test_a_size_is_written_in_the_largest_exact_unit(size, words):
    assert exact_size(size) == words


def test_the_shown_shell_command_has_the_same_effect():
    program, group, name, *words = shlex.split(command_line(FULL, "/data/my root"))
    assert (program, group, name) == ("dfs-core", "local", "add")
    command = local.get_command(click.Context(local), name)
    params = command.make_context(name, words, help_option_names=["-h", "--help"]).params  # click keeps these
    assert (params["name"], params["folder"], params["port"]) == ("tea", str(Path("~/my disk/tea").expanduser()), 7421)
    assert (params["capacity"], str(params["root"])) == (500 << 30, "/data/my root")
    assert command_line(NewNode()) == "dfs-core local add", "what is as usual is left out"


def test_a_long_command_is_wrapped_completely():
    line = command_line(FULL, "/" + "x" * 90)
    lines = wrap_command(line, 40)
    assert max(map(len, lines)) <= 40
    assert "".join(lines).replace(" ", "") == line.replace(" ", "")
    assert wrap_command("dfs-core local add --name tea", 40) == ["dfs-core local add --name tea"]


def test_arguments_of_node_add_equal_the_fields_of_the_dialog():
    assert parse_add_arguments(()) == NewNode()
    wanted = NewNode("tea", "~/x", 7421, 5 << 30)
    assert parse_add_arguments(("tea", "--port", "7421", "--folder", "~/x", "--capacity", "5G")) == wanted
    assert parse_add_arguments(("--port", "7421", "--name", "tea")) == NewNode("tea", port=7421)
