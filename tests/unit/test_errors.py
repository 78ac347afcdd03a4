import msgspec
import pytest

from dfs_core import errors
from dfs_core.client.progress.error_text import plain_message
from dfs_core.errors import DfsError, KeyNotFound, NoMajority, NotEnoughCopies, PeerError, PeerRefused, from_wire
from dfs_core.problems.advice import explained

NODE = "ab" * 32

WITH_FIELDS = [
    KeyNotFound("photos/a b.jpg"),
    errors.VersionNotFound("key", 7),
    errors.ChunkNotFound("cd" * 32, "two were asked"),
    errors.ChunkCorrupt("cd" * 32, "this node"),
    PeerError(NODE, "no link"),
    errors.NotAdmitted("10.0.0.1:7420", "not listed"),
    errors.PeerUnreachable("10.0.0.1:7420", "connection refused"),
    errors.PeerTimeout(NODE, "no answer in 5 s"),
    errors.NodeBusy("the node", "it is busy"),
    PeerRefused(NODE, "no", "a_newer_code"),
    NotEnoughCopies(2, 1, {NODE: "switched off"}),
    errors.QuotaExceeded("home/one", 100, 90, "it has no room"),
    NoMajority([NODE]),
    errors.NotLeader(NODE),
    errors.OutcomeUnknown("ee" * 16),
    errors.Refused("missing", "there is no such key"),
    errors.PeerTooOld("node ab", "0.7.0"),
    errors.VersionChanged("the current version is 5, not 3"),
    errors.ChunksCondemned("condemned", "send it again", ["cd" * 32]),
    errors.FenceBehind(9, 7),
    errors.FileUnusable("/a/file", "no permission"),
    errors.FileThere("/a/file"),
    errors.FileDamaged("/node/log.sqlite", "it lacks entry 7"),
    errors.Unconfirmed("/a", "is empty", 5),
    errors.CatalogHalted(41, "unknown command"),
    errors.NodeNotRunning("/a/socket"),
    errors.NodeLocked("/a/node"),
    errors.NodeFailed("node2", "ended with code 3"),
]
EXAMPLES = {type(error): error for error in WITH_FIELDS}
# Their meaning depends on the side of the link, so the other side gets their base class.
OF_A_SIDE = (errors.LocalProtocolError, errors.RemoteProtocolError, errors.PeerTooOld, errors.NoCommonProtocol)


def kinds() -> list[type[DfsError]]:
    """Without those that a module has for itself."""
    found: list[type[DfsError]] = [DfsError]
    for kind in found:
        found.extend(each for each in kind.__subclasses__() if each.__module__ == errors.__name__)
    return found


def test_every_error_with_fields_has_an_example_here():
    assert {kind for kind in kinds() if kind.fields} == set(EXAMPLES)


@pytest.mark.parametrize("kind", kinds(), ids=lambda kind: kind.__name__)
def test_an_error_is_the_same_on_the_other_side_of_a_link(kind):
    error = EXAMPLES.get(kind) or kind("what happened, and what to do")
    facts = msgspec.msgpack.decode(msgspec.msgpack.encode(error.facts()))
    rebuilt = from_wire(error.code, str(error), facts)
    assert str(rebuilt).endswith(str(error))
    if kind is errors.FileDamaged:  # whoever asked must not take it for a file of its own
        assert type(rebuilt) is errors.PeerUnreachable
        return
    assert rebuilt.facts() == error.facts()
    assert type(rebuilt) is kind or kind in OF_A_SIDE


@pytest.mark.parametrize("kind", kinds(), ids=lambda kind: kind.__name__)
def test_the_docstring_lists_each_error_with_its_parent_and_code(kind):
    document = errors.__doc__ or ""
    lines = [line for line in document.splitlines() if line.lstrip(" │├└─").split(" ")[0] == kind.__name__]
    assert len(lines) == 1, f"{kind.__name__} is on {len(lines)} lines of the tree"
    if kind.__bases__[0] is DfsError:
        assert kind.code in lines[0].split(), f"the tree does not give the code {kind.code!r}"


def test_codes_are_unique_except_for_errors_that_travel_as_their_base_class():
    codes = [kind.code for kind in kinds() if kind not in (*OF_A_SIDE, errors.NodeBusy, errors.QuotaExceeded)]
    assert len(set(codes)) == len(codes)


def test_a_code_from_a_newer_node_is_a_refusal_that_keeps_code_and_text():
    error = from_wire("too_tired", "come back tomorrow", {"until": 7}, node=NODE)
    assert isinstance(error, PeerRefused)
    assert (error.peer_code, error.reason, error.node) == ("too_tired", "come back tomorrow", NODE)
    assert "come back tomorrow" in str(error)


def test_missing_fields_make_a_refusal_and_unknown_ones_are_ignored():
    assert isinstance(from_wire("key_not_found", "no such key", {}), PeerRefused)
    error = from_wire("key_not_found", "no such key", {"key": "a", "colour": "red"})
    assert isinstance(error, KeyNotFound)
    assert not hasattr(error, "colour")


def test_callers_can_catch_groups_of_errors():
    assert isinstance(KeyNotFound("a"), errors.NotFound)
    assert isinstance(errors.ChunkCorrupt("a"), errors.IntegrityError)
    assert isinstance(from_wire("peer_timeout", "late", {"node": NODE, "reason": "late"}), PeerError)


def test_too_few_copies_name_each_node_and_its_reason():
    failures = {NODE: "switched off", "cd" * 32: "the disk is full", "ef" * 32: "switched off"}
    text = str(NotEnoughCopies(2, 1, failures))
    assert "1 of 2" in text
    assert f"{NODE[:12]}, efefefefefef: switched off" in text
    assert "cdcdcdcdcdcd: the disk is full" in text


def test_a_missing_majority_names_who_is_missing():
    assert NODE[:12] in str(NoMajority([NODE]))
    assert "elected" in str(NoMajority([]))
    assert "force-quorum" not in str(NoMajority([NODE]))
    assert "start it" in str(NoMajority([NODE], lost=True)) and "force-quorum" in str(NoMajority([NODE], lost=True))


def test_ids_are_shortened_and_addresses_are_not():
    assert str(PeerError(NODE, "why")) == f"{NODE[:12]}: why"
    assert str(PeerError("node.example.org:7420", "why")) == "node.example.org:7420: why"


def test_problem_and_advice_cross_a_link_whatever_the_texts_contain():
    key = f"a → b; {errors.MAYBE_STALE}"
    for error in (KeyNotFound(key), KeyNotFound(key).set_stale(True)):
        rebuilt = from_wire(error.code, str(error), error.facts())
        assert (rebuilt.problem, rebuilt.advice, rebuilt.stale) == (f"no such key: {key!r}", error.advice, error.stale)
        assert str(rebuilt) == f"{rebuilt.problem}; {rebuilt.advice}"
    error = errors.FileUnusable("a → b", explained("it is locked", "wait", "try again"))
    rebuilt = from_wire(error.code, str(error), error.facts())
    assert (rebuilt.problem, rebuilt.advice) == ("a → b: it is locked", "wait; try again")


@pytest.mark.parametrize(
    ("error", "plain"),
    [
        (errors.ChunkNotFound(NODE), "some data was not found on any reachable node"),
        (errors.NoMajority([]), f"too few nodes respond → {errors.NoMajority([]).advice}"),
        (errors.ChunkCorrupt(NODE, "n2"), "some data is damaged on n2"),
        (PeerError("n2", explained("chunk 7 is gone", "wait", summary="data is gone")), "n2: data is gone → wait"),
        (errors.FileUnusable("notes/chunk 202401011200.txt", "busy"), "notes/chunk 202401011200.txt: busy"),
    ],
)
def test_plain_words_cross_the_wire_and_leave_the_names_of_files_alone(error, plain):
    assert plain_message(from_wire(error.code, str(error), error.facts())) == plain
