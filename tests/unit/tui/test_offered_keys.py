"""Every key that the screen offers, in the footer or in a sentence, works, and enter alone destroys nothing."""

import re
from contextlib import asynccontextmanager
from unittest import mock

import pytest

from dfs_tui.app.status_bars import Status
from dfs_tui.cluster.shared_value_types import Level, ProcessState
from dfs_tui.keymap import CLUSTERS, DISRUPTIVE, VIEW_NAMES, parse_key
from dfs_tui.widgets.fields import FilterLine
from tests.unit.tui.app_driver import dashboard, screen_lines

VIEWS = [name for name in VIEW_NAMES if name != CLUSTERS]
# The number of nodes and of files, and the nodes that are killed. The cursor is on n1.
CLUSTER_STATES = {
    "empty": (5, 0, ()),
    "healthy": (5, 6, ()),
    "degraded": (5, 6, ("n2",)),
    "too few nodes": (3, 6, ("n2",)),
    "no majority, and the selected node is dead": (5, 6, ("n1", "n2", "n3")),
    "no majority, and the selected node runs": (3, 6, ("n2", "n3")),
    "no majority, and no files": (3, 0, ("n2", "n3")),
    "no majority, and no node runs": (3, 6, ("n1", "n2", "n3")),
}
# A key follows "press" or "then", or precedes a verb. A digit or "a" before most words that end in s is no key.
KEY_IN_SENTENCE = re.compile(
    r"(?:[Pp]ress|then) (?P<pressed>ctrl\+\w|\w)\b"
    r"|(?<![\w/'.:+-])(?<!\d )(?P<named>ctrl\+\w|enter|[A-Zb-z]|[1-7a](?= shows| edits))"
    r"(?: here)? (?:[a-z]{2,}s\b(?: n\d(?: and n\d)?)?|To do|retrieve|full screen)"
)
HARMLESS = ("dfs-core local add", ":node start", ":workers pace", "dfs-core get")  # the pace is the current one

pytestmark = pytest.mark.slow


@asynccontextmanager
async def cluster_in(state, size=(200, 24)):  # wide enough for every hint
    nodes, files, _ = CLUSTER_STATES[state]
    async with dashboard(size=size, nodes=nodes, keys=files, folders=True) as drive:
        await kill_nodes(drive, state)
        yield drive


async def kill_nodes(drive, state):
    nodes, _, killed = CLUSTER_STATES[state]
    for name in killed:
        drive.cluster.kill(name)
    await drive.until(lambda: len(drive.app.bridge.view.live) == nodes - len(killed))
    await drive.until(lambda: drive.app.bridge.view.can_store == (2 * len(killed) < nodes))


def dead_nodes(drive):
    return {name for name, node in drive.cluster.nodes.items() if node.state is ProcessState.KILLED}


def keys_in(text):
    """Return the key of each phrase in `text` that names one, by the phrase."""
    return {match[0]: match["pressed"] or match["named"] for match in KEY_IN_SENTENCE.finditer(text)}


def sentences(drive):
    return "\n".join(screen_lines(drive.app)[2:-1])


async def follow(drive, state, key, offer):
    """Press the key that the words `offer` name, check that it works, and return to the cluster's `state`."""
    where = f"{offer!r} in {drive.app.pane.part}"
    before, actions, dead = drive.text, len(drive.app.bridge.activity.entries), dead_nodes(drive)
    with mock.patch.object(Status, "show_message", autospec=True, side_effect=Status.show_message) as said:
        await drive.press(parse_key(key))
        await drive.until(
            lambda: drive.text != before or len(drive.app.bridge.activity.entries) > actions,
            what=f"an effect of {where}",
        )
    assert [call.args[1] for call in said.call_args_list if Level.WARNING in call.args] == [], where
    await close_all(drive)
    if key == "S":
        await drive.pass_time(5.0)
        started, named = dead - dead_nodes(drive), set(re.findall(r"n\d", offer))
        assert started, where
        assert started == named or not named, where
        await kill_nodes(drive, state)
        await drive.pass_time(10.0)


def footer(drive):
    return screen_lines(drive.app)[-1].strip().split("  ")


async def close_all(drive):
    while len(drive.app.screen_stack) > 1 or isinstance(drive.app.focused, FilterLine):
        await drive.press("escape")


async def open_view(drive, view):
    drive.app.lists.clear_marks()
    drive.app.folders.return_to_now()
    if drive.app.local_pane.shown:
        drive.app.do("machine")
    drive.app.enter(view)
    drive.app.pane.main_table().action_edge(view == "keys")  # there, the last row is a file
    await drive.look()


# With too few nodes, the generated cluster refuses a drain, which a real one only warns of.
@pytest.mark.sampled
@pytest.mark.parametrize("state", [state for state in CLUSTER_STATES if state != "too few nodes"])
async def test_every_key_of_the_footer_does_something(state):
    async with cluster_in(state) as drive:
        for view in VIEWS:
            await open_view(drive, view)
            *hints, help_hint, quit_hint = footer(drive)
            assert (help_hint, quit_hint) == ("? Help", "q Quit")
            for hint in sorted(hints, key=lambda hint: hint == "S Start"):  # which ends the outage
                await open_view(drive, view)
                if hint not in footer(drive):  # an earlier key has changed that
                    continue
                await follow(drive, state, hint.split()[0], hint)


@pytest.mark.parametrize("state", CLUSTER_STATES)
async def test_every_key_in_a_sentence_does_what_it_says(state):
    followed = set()
    async with cluster_in(state, size=(160, 36)) as drive:
        for view in VIEWS:
            await open_view(drive, view)
            for phrase, key in keys_in(sentences(drive)).items():
                await open_view(drive, view)
                if phrase in sentences(drive):  # unless an earlier key has changed that
                    await follow(drive, state, key, phrase)
                    followed.add(key)
    assert ("S" if CLUSTER_STATES[state][2] else "s") in followed


@pytest.mark.parametrize("state", [state for state in CLUSTER_STATES if state.startswith("no majority")])
async def test_without_a_majority_storing_is_not_offered_and_the_advice_of_its_refusal_works(state):
    async with cluster_in(state) as drive:
        for view in ("cluster", "keys", "transfers"):
            await open_view(drive, view)
            assert "Drop a file" not in drive.text
            await drive.press("s")
            ((phrase, key),) = keys_in(drive.message.partition("Cannot store files")[2]).items()
            await follow(drive, state, key, phrase)


@pytest.mark.parametrize("state", ["empty", "healthy"])
async def test_only_home_and_files_invite_a_drop(state):
    inviting = []
    async with cluster_in(state) as drive:
        await drive.pass_time(30.0)  # for the greeting to end
        for view in VIEWS:
            await open_view(drive, view)
            if "Drop a file" in drive.text:
                inviting.append(view)
    assert inviting == ["cluster", "keys"]


async def test_the_guide_offers_to_store_only_with_a_majority():
    state = "no majority, and no files"
    async with cluster_in(state) as drive:
        drive.app.preferences.begin_guide()
        await drive.sees("First minute 1/4  Too few nodes are running. S starts n2 and n3.")
        await drive.press("S")
        await drive.sees("First minute 1/4  Drop a file")


async def test_no_sentence_offers_a_letter_while_a_filter_is_typed():
    async with cluster_in("healthy", size=(160, 36)) as drive:
        await open_view(drive, "keys")
        await drive.press("slash", "o")
        await drive.pass_time(1.0)
        assert set(keys_in(sentences(drive)).values()) <= {"enter"}
        await drive.press("enter")
        await drive.sees("e searches all folders")


async def test_the_footer_follows_the_cluster_and_the_cursor():
    async with cluster_in("healthy") as drive:
        before = footer(drive)
        drive.cluster.kill("n2")
        await drive.until(lambda: footer(drive) == ["S Start", *before])
        await drive.press("4", "g")
        assert "i Preview" not in footer(drive), "a folder is selected"
        await drive.press("e")
        assert "i Preview" in footer(drive)


@pytest.mark.parametrize("state", ["healthy", "degraded"])
async def test_enter_alone_destroys_nothing(state):
    async with cluster_in(state) as drive:
        for view in VIEWS:
            for first in ("enter", "a", "question_mark"):
                await open_view(drive, view)
                await drive.press(first)
                assert not {item.id for item in drive.menu_items[:1]} & DISRUPTIVE, view
                await drive.press("enter", "enter", "enter")
                await close_all(drive)
        done = [entry.line for entry in drive.app.bridge.activity.entries.values()]
        assert [line for line in done if not line.startswith(HARMLESS)] == []


async def test_the_key_that_unlocks_asks_which_of_several_locked_nodes_is_meant():
    async with cluster_in("healthy") as drive:
        for name in ("n2", "n3"):
            drive.cluster.kill(name)
            drive.cluster.nodes[name].state = ProcessState.LOCKED
        await drive.pass_time(1.0)
        drive.app.bridge.receive(drive.cluster.local_nodes())
        await drive.press("4")
        await drive.sees("Locked: n2, n3.  K unlocks.")
        await drive.press("K")
        await drive.choose("n3")
        assert "Type or paste the recovery sheet" in drive.text
