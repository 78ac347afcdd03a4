"""Shared options, and the values they parse and show."""

import re
from types import SimpleNamespace

import click
import pytest
from click.testing import CliRunner
from hypothesis import given
from hypothesis import strategies as st

from dfs_core.cli.options import (
    CAPACITY,
    DURATION,
    PATH,
    PLACE,
    RANGE,
    ByteRange,
    find_node,
    node_options,
    parse_duration,
    parse_range,
    parse_size,
)
from dfs_core.errors import InvalidInput
from dfs_core.util.format import counted, format_duration, format_size, format_wall

from .test_main import ALL_COMMANDS


@click.command()
@click.option("--size", type=CAPACITY, default="1M")
@click.option("--for", "duration", type=DURATION)
@click.option("--range", "part", type=RANGE)
@node_options
def probe(size, duration, part, where):
    click.echo(f"{size} {duration} {part} {where.data_dir} {where.control}")
    if where.connect or where.operator_dir:
        click.echo(f"{where.connect} {where.operator_dir}")


def outcome(*arguments: str) -> tuple[int, str]:
    result = CliRunner().invoke(probe, arguments)
    return result.exit_code, result.output


def test_option_values_are_parsed():
    parsed = "2097152 3600.0 ByteRange(start=0, end=10, last=0) None None\n"
    assert outcome("--size", "2M", "--for", "1h", "--range", "0-9") == (0, parsed)
    code, output = outcome("--size", "lots")
    assert (code, "500G" in output) == (2, True)
    assert outcome("--data-dir", "/d", "--control", "/c.sock")[1] == "1048576 None None /d /c.sock\n"
    assert outcome("--connect", "h:1", "--operator-dir", "/o")[1] == "1048576 None None None None\nh:1 /o\n"


@pytest.mark.parametrize(
    ("parse", "example", "texts"),
    [
        (parse_size, "500G", ["", "G", "-1", "1e9", "1.", ".5G", "5X", "1G B", "1,5G", "0x10", "१G", "1G\n", " 1G"]),
        (parse_duration, "30m", ["", "5", "0s", "1y", "1.5h", "-1h", "1m1h", "1h ", "h"]),
        (parse_range, "0-499", ["", "-", "5", "5-4", "a-b", "1-2-3", "-0", "1 - 2", "--5", "0x1-2"]),
    ],
)
def test_an_invalid_value_is_refused_with_an_example(parse, example, texts):
    for text in [*texts, "9" * 5000 + example]:
        with pytest.raises(InvalidInput, match=example):
            parse(text)


def test_every_path_option_expands_a_tilde():
    """A shell does not expand it in --data-dir=~/node."""
    options = [
        (words, each) for words, command in ALL_COMMANDS.items() for each in command.params if each.opts[0] != each.name
    ]
    named = [(words, each) for words, each in options if each.metavar in ("DIR", "PATH", "FILE", "SOCKET")]
    assert len(named) > 50
    assert [(words, each.opts) for words, each in named if each.type not in (PATH, PLACE)] == []
    assert [(words, each.opts) for words, each in options if isinstance(each.type, click.Path)] == []


def test_a_tilde_is_expanded_and_a_final_slash_kept(monkeypatch):
    monkeypatch.setenv("HOME", "/home/me")
    assert outcome("--data-dir=~/node") == (0, "1048576 None None /home/me/node None\n")
    assert PLACE.convert("~/a/", None, None) == "/home/me/a/"
    assert PLACE.convert("b/", None, None) == "b/"


@pytest.mark.parametrize(
    ("parse", "text", "value"),
    [
        (parse_size, "0", 0),
        (parse_size, "4096", 4096),
        (parse_size, "4096B", 4096),
        (parse_size, "1k", 1024),
        (parse_size, "500G", 500 * 2**30),
        (parse_size, "500GiB", 500 * 2**30),
        (parse_size, "500GB", 500 * 10**9),
        (parse_size, "1.5TiB", 3 * 2**39),
        (parse_size, "1.1T", 11 * 2**40 // 10),
        (parse_size, "2 MiB", 2 * 2**20),
        (parse_size, "0.5P", 2**49),
        (parse_duration, "90s", 90),
        (parse_duration, "30m", 1800),
        (parse_duration, "7d", 604_800),
        (parse_duration, "1h30m", 5400),
        (parse_duration, "1d1s", 86_401),
        (parse_duration, "2w", 1_209_600),
        (parse_range, "0-499", ByteRange(0, 500)),  # both ends are included
        (parse_range, "0-0", ByteRange(0, 1)),
        (parse_range, "500-", ByteRange(500, -1)),
        (parse_range, "0-", ByteRange(0, -1)),
        (parse_range, "-500", ByteRange(last=500)),
    ],
)
def test_sizes_durations_and_ranges_are_parsed(parse, text, value):
    assert parse(text) == value


@given(st.integers(0, 10**12), st.integers(0, 10**12))
def test_a_range_has_the_requested_length(first, more):
    found = parse_range(f"{first}-{first + more}")
    assert found.end - found.start == more + 1


@pytest.mark.parametrize(
    ("shown", "value", "text"),
    [
        (format_size, 0, "0 B"),
        (format_size, 1023, "1023 B"),
        (format_size, 1024, "1.00 KiB"),
        (format_size, 1024**2 - 1, "1.00 MiB"),
        (format_size, 1536 * 1024, "1.50 MiB"),
        (format_size, 5 * 2**40, "5.00 TiB"),
        (format_size, 2**60, "1.00 EiB"),
        (format_duration, 0, "0 s"),
        (format_duration, 59.9, "59 s"),
        (format_duration, 60, "1 min"),
        (format_duration, 3700, "1 h"),
        (format_duration, 200_000, "2 d"),
        (format_duration, -1, "0 s"),
    ],
)
def test_sizes_and_durations_are_shown_in_the_unit_that_fits(shown, value, text):
    assert shown(value) == text


@given(st.integers(0, 2**62))
def test_a_formatted_size_is_short(size):
    assert len(format_size(size)) <= 10


def test_times_are_shown_to_the_minute():
    assert re.fullmatch(r"2023-11-1[45] \d\d:\d\d", format_wall(1_700_000_000_000))


def test_one_uses_the_singular():
    assert [counted(count, "copy") for count in (0, 1, 2)] == ["0 copies", "1 copy", "2 copies"]
    assert [counted(count, "key") for count in (1, 1_200)] == ["1 key", "1,200 keys"]
    assert counted(2, "good copy") == "2 good copies"
    assert counted(2, "chunk of a file", "chunks of a file") == "2 chunks of a file"


NAMES = {"ab" * 32: "", "ab" * 31 + "ac": "attic", "cd" * 32: "nas"}  # an older node sends none
NODES = [SimpleNamespace(node=node, name=name) for node, name in NAMES.items()]


@pytest.mark.parametrize("name", ["cdcd", "CDCD", "cd" * 32, "nas", "NAS"])
def test_a_name_or_an_unambiguous_id_prefix_is_enough(name):
    assert find_node(NODES, name, "dfs-core peers") == NODES[2]


def test_an_unknown_or_ambiguous_node_name_is_refused_with_a_hint():
    with pytest.raises(InvalidInput, match=r"'abab' matches 2 nodes: ab.*, attic \(abab.*'dfs-core peers --json'"):
        find_node(NODES, "abab", "dfs-core peers")
    with pytest.raises(InvalidInput, match=r"no node is called 'ffff'.*'dfs-core peers' lists the nodes"):
        find_node(NODES, "ffff", "dfs-core peers")
