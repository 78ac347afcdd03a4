"""All errors that dfs raises to its callers.

    DfsError                    code          who can fix it, and how
    ├── ConfigError             config        the operator; the message names the file and the setting
    ├── InvalidInput            invalid       the caller
    ├── NotFound                not_found     the caller
    │   ├── KeyNotFound
    │   ├── VersionNotFound
    │   └── ChunkNotFound                     no remedy, unless a node with a copy comes back
    ├── IntegrityError          integrity     another copy may be intact
    │   ├── ChunkCorrupt
    │   ├── SealBroken
    │   └── FileChanged                       the caller: store the file when no program is writing to it
    ├── ProtocolError           protocol
    │   ├── LocalProtocolError                a bug on this side
    │   ├── RemoteProtocolError
    │   └── HelloRefused        hello_refused the operator: versions, codecs, clusters or limits do not match
    │       └── NoCommonProtocol              the operator: upgrade the machine that the message names
    ├── PeerError               peer          try again later; has node and reason
    │   ├── PeerUnreachable
    │   │   └── NotAdmitted     not_admitted  the operator of that cluster
    │   ├── PeerTimeout
    │   │   └── NodeBusy                      try again in a moment
    │   └── PeerRefused
    ├── NotAllowed              not_allowed   the caller has the wrong role
    ├── NotEnoughCopies         copies        try again later; has needed, reached, and failures by node
    │   └── QuotaExceeded                     delete files in the folder, or raise its quota
    ├── NoMajority              majority      the operator: start the missing nodes
    ├── NotLeader               not_leader    send the request to the leader
    ├── OutcomeUnknown          unknown       try again, or query the command's outcome
    ├── Refused                 refused       the caller; has the reason
    │   ├── VersionChanged      changed       read the key again
    │   ├── PeerTooOld                        the operator: upgrade the node that the message names
    │   └── ChunksCondemned     condemned     repeat the upload
    ├── FenceBehind             behind        try again later, or use another holder
    ├── StaleLayout             stale_layout  read the layout again
    ├── StoreError              store         the operator: disk locked, not writable, or of another format
    │   ├── StoreFull           full          the operator: free up space
    │   ├── FileDamaged         damaged       the node, which rebuilds the file from other nodes
    │   └── CatalogHalted       halted        the operator: upgrade, or rebuild the node's catalog
    ├── FileUnusable            file          the caller
    │   ├── FileThere           file_there    the caller
    │   └── Unconfirmed         unconfirmed   the caller: confirm the mass deletion
    ├── Cancelled               cancelled     nothing to fix: the user cancelled
    ├── Expelled                expelled      the operator: join again
    ├── NodeNotRunning          not_running   the user: start the node
    │   └── NodeLocked          locked        the user: unlock the node
    └── NodeFailed              node_failed   the user: see the node's log

Callers should check types and fields, never message texts. Every error has the fields `problem` and `advice`. `code`
identifies the error on the wire and determines the exit code of the command line. `facts()` and `from_wire` transfer
errors between processes. Bugs raise ValueError, TypeError or AssertionError instead.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, ClassVar, Self

from dfs_core.problems.advice import (
    ADD,
    AWAIT_LEADER,
    FOLLOW_HEALTH,
    FORCE,
    FREE_SPACE,
    SEE_HEALTH,
    START,
    UPGRADE,
    Explanation,
    as_explanation,
    explained,
    it,
)
from dfs_core.problems.name_lists import some_names


class DfsError(Exception):
    """The base class of all dfs errors."""

    code: ClassVar[str] = "error"
    fields: ClassVar[tuple[str, ...]] = ()  # attributes sent over the wire: only text, numbers, lists and maps of text
    later_fields: ClassVar[tuple[str, ...]] = ()  # the same, but optional: the recovery sheet meets old nodes
    _explanation = Explanation()

    def __init__(self, *args: object) -> None:
        super().__init__(*args)
        if args and isinstance(args[0], Explanation):
            self.reword(args[0])

    @property
    def explanation(self) -> Explanation:
        """The message in parts."""
        return self._explanation if str(self._explanation) == str(self) else Explanation(str(self))

    @property
    def problem(self) -> str:
        """What happened: the message without `advice`."""
        return self.explanation.problem

    @property
    def advice(self) -> str:
        """What to do about it, or "" if the error has no separate advice."""
        return self.explanation.advice

    def reword(self, explanation: Explanation) -> Self:
        """Replace the message, and return the error."""
        self._explanation, self.args = explanation, (str(explanation),)
        return self

    def facts(self) -> dict[str, Any]:
        """Return the error's fields by name, from which another process can recreate it with `from_wire`."""
        explanation = self.explanation
        facts = {name: getattr(self, name) for name in (*self.fields, *self.later_fields)}
        # The problem is the beginning of the message. It is not sent twice, since a reply may hold many errors.
        facts |= {"problem_length": len(explanation.problem), "advice": explanation.advice}
        if explanation.summary:
            facts["summary"] = explanation.summary
        return facts | ({"public_problem": explanation.public_problem} if explanation.public_problem else {})


class ConfigError(DfsError):
    """A setting is missing, malformed or unknown. The message names the file and the setting."""

    code = "config"


class InvalidInput(DfsError):
    """An argument is malformed. The message says what is expected."""

    code = "invalid"
    later_fields = ("invalid_key",)

    invalid_key = ""  # the argument, if it is no key because of its slashes or dots


class NotFound(DfsError):
    """The requested object does not exist."""

    code = "not_found"
    later_fields = ("stale",)

    stale = False  # no leader confirmed the error, so the object may exist after all

    def set_stale(self, stale: bool) -> Self:
        """Set the field `stale`, and return the error. A change replaces the advice."""
        if stale != self.stale:
            self.stale = stale
            self.reword(Explanation(self.problem, MAYBE_STALE if stale else "", "; "))
        return self


MAYBE_STALE = f"this node may not know the newest files: {SEE_HEALTH()}"


class KeyNotFound(NotFound):
    """The key does not exist or was removed."""

    code = "key_not_found"
    fields = ("key",)
    noun = "key"  # or "access key"

    def __init__(self, key: str, advice: str = "'dfs-core ls' lists what is stored", *, noun: str = "key") -> None:
        super().__init__(Explanation(f"no such {noun}: {key!r}", advice, "; "))
        self.key, self.noun = key, noun


class VersionNotFound(NotFound):
    """The key has no such version, or that version was deleted."""

    code = "version_not_found"
    fields = ("key", "version")

    def __init__(self, key: str, version: int) -> None:
        super().__init__(
            Explanation(f"{key!r} has no version {version}", "'dfs-core history' lists its versions", "; ")
        )
        self.key, self.version = key, version


class ChunkNotFound(NotFound):
    """None of the reachable nodes has a copy of the chunk."""

    code = "chunk_not_found"
    fields = ("address",)

    def __init__(self, address: str, detail: str = "") -> None:
        super().__init__(f"chunk {address} was not found on any reachable node{': ' + detail if detail else ''}")
        self.address = address


class IntegrityError(DfsError):
    """Data is damaged. Another copy may be intact."""

    code = "integrity"


class ChunkCorrupt(IntegrityError):
    """A chunk is corrupt: the hash of its content does not match its address."""

    code = "chunk_corrupt"
    fields = ("address",)

    def __init__(self, address: str, where: str = "") -> None:
        damaged = f"is damaged on {where}" if where else "is damaged"
        super().__init__(Explanation(f"chunk {address} {damaged}", summary=f"some data {damaged}"))
        self.address = address


class SealBroken(IntegrityError):
    """Data cannot be decrypted: the secret, the tag or the associated data is wrong."""

    code = "seal_broken"


class FileChanged(IntegrityError):
    """A local file changed during its upload, so nothing was stored. Retry when no program is writing to it."""

    code = "file_changed"


class ProtocolError(DfsError):
    """One side of a connection violated the protocol."""

    code = "protocol"


class LocalProtocolError(ProtocolError):
    """This side violated the protocol, because of a bug."""


class RemoteProtocolError(ProtocolError):
    """The other side violated the protocol. The connection is closed."""


class HelloRefused(ProtocolError):
    """The handshake between two sides failed because they are incompatible. The peer is sent the error message."""

    code = "hello_refused"


class NoCommonProtocol(HelloRefused):
    """One side of a connection runs a release that is too old for the other. The message names it.

    This is no PeerError, because trying again does not help. `is_peer_older` is false if this side is the older one.
    """

    def __init__(self, message: str | Explanation, *, is_peer_older: bool = True) -> None:
        super().__init__(message)
        self.is_peer_older = is_peer_older


class PeerError(DfsError):
    """A node cannot handle the request right now, though another node might. `node` is its id or address."""

    code = "peer"
    fields: ClassVar[tuple[str, ...]] = ("node", "reason")

    def __init__(self, node: str, reason: str | Explanation) -> None:
        name = node[:12] if len(node) == 64 else node  # ids are shortened, addresses not
        super().__init__(as_explanation(reason).within(f"{name}: "))
        self.node, self.reason = node, str(reason)


class PeerUnreachable(PeerError):
    """There is no connection to the node, or it broke before the response arrived. Try again later."""

    code = "peer_unreachable"


class NotAdmitted(PeerUnreachable):
    """A node rejected the connection, or is not a known member of the cluster. An administrator must fix this."""

    code = "not_admitted"


class PeerTimeout(PeerError):
    """The node did not respond in time. Try again later."""

    code = "peer_timeout"


class NodeBusy(PeerTimeout):
    """The client's node runs as many transfers as it allows. Nothing was stored; try again in a moment.

    It travels as a `PeerTimeout` of the client's own node, with `is_busy`.
    """

    later_fields = ("is_busy",)

    is_busy = True


class PeerRefused(PeerError):
    """The node responded with an error that this release does not know. `peer_code` is that error's code."""

    code = "peer_refused"
    fields = ("node", "reason", "peer_code")

    def __init__(self, node: str, reason: str | Explanation, peer_code: str = "error") -> None:
        super().__init__(node, reason)
        self.peer_code = peer_code


class NotAllowed(DfsError):
    """The caller's role does not permit this request."""

    code = "not_allowed"
    later_fields = ("is_removed", "second_copy_bytes")

    is_removed = False  # a node cannot join or be unlocked, because the cluster no longer knows it
    second_copy_bytes = 0  # a node is unfit for the second copy of everything, which needs this capacity
    is_system_node = False  # this user may not use the node of this machine; no operator certificate would help


NO_ROOM = "it has too little room"  # a node's failure reason in NotEnoughCopies; matched across releases


class NotEnoughCopies(DfsError):
    """An upload failed because too few nodes stored a copy of one of its chunks.

    Start the nodes named in `failures` and retry; only the missing chunks are sent again.
    """

    code = "copies"
    fields = ("needed", "reached", "failures")
    later_fields: ClassVar[tuple[str, ...]] = ("nodes",)

    nodes = 0  # the number of the cluster's nodes; 0 if it is unknown

    def __init__(self, needed: int, reached: int, failures: Mapping[str, str], nodes: int = 0) -> None:
        by_reason: dict[str, list[str]] = {}
        for node, reason in failures.items():
            by_reason.setdefault(reason, []).append(node[:12])
        why = "; ".join(f"{some_names(ids)}: {reason}" for reason, ids in by_reason.items()) or "no other node is known"
        step = FREE_SPACE() if NO_ROOM in failures.values() else FOLLOW_HEALTH() if failures else ADD()
        super().__init__(explained(f"only {reached} of {needed} required copies could be made: {why}", step))
        self.needed, self.reached, self.failures = needed, reached, dict(failures)
        self.nodes = nodes

    @property
    def lacks_room(self) -> bool:
        """Whether any node failed for lack of free space. If so, retrying is pointless until space is freed."""
        return NO_ROOM in self.failures.values()

    @property
    def only_full_node(self) -> str:
        """The short id of the node that lacks room, if it is one of several. That is not a full cluster."""
        full = [node for node, reason in self.failures.items() if reason == NO_ROOM]
        return full[0][:12] if len(full) == 1 and self.nodes > 1 else ""

    @property
    def public_text(self) -> str:
        """The message without the keys of other uploads, for a user who may not list the cluster's files."""
        return str(self.explanation.public)


class QuotaExceeded(NotEnoughCopies):
    """A change would make `folder` larger than its quota. Delete files there, or raise the quota.

    It is a lack of room, so that programs take the same care as in a full cluster.
    """

    later_fields = ("folder", "quota_bytes", "used_bytes", "is_for_history")
    is_for_history = False  # the cluster is nearly full, and the folder's history must be freed

    def __init__(self, folder: str, quota_bytes: int, used_bytes: int, text: str | Explanation) -> None:
        super().__init__(1, 0, {"quota": NO_ROOM})
        self.folder = folder
        self.quota_bytes = quota_bytes
        self.used_bytes = used_bytes
        self.reword(as_explanation(text))


class NoMajority(DfsError):
    """Too few voters are reachable to form a majority, so the cluster cannot commit changes.

    `missing` lists the unreachable voters: start one of them. Set `lost` if no majority is possible without them; the
    message then also suggests `dfs-core recovery force-quorum`. `why`, if given, replaces the default explanation and
    advice.
    """

    code = "majority"
    fields = ("missing",)

    def __init__(
        self, missing: Sequence[str], detail: str = "", *, lost: bool = False, why: str | Explanation = ""
    ) -> None:
        names, they = ", ".join(node[:12] for node in missing), it(len(missing))
        fact = f"no majority of the voters responds{detail}" + (f"; unreachable: {names}" if names else "")
        steps = [START(it=they), *([FORCE(it=they)] if lost else [])] if names else [AWAIT_LEADER()]
        summary = f"too few nodes respond{detail}" + (f"; unreachable: {names}" if names else "")
        super().__init__(as_explanation(why).within(after=detail) if why else explained(fact, *steps, summary=summary))
        self.missing = list(missing)


class NotLeader(DfsError):
    """This node is not the Raft leader. `leader` is the leader's id in hexadecimal, or empty if unknown."""

    code = "not_leader"
    fields = ("leader",)

    def __init__(self, leader: str = "") -> None:
        super().__init__(f"the node is not the leader{'; the leader is ' + leader[:12] if leader else ''}")
        self.leader = leader


class OutcomeUnknown(DfsError):
    """A change was submitted, but it is unknown whether the cluster committed it. Retrying is safe.

    `command` is the id of the change in hexadecimal. It can be used to query the outcome later.
    """

    code = "unknown"
    fields = ("command",)

    def __init__(self, command: str) -> None:
        super().__init__(f"the outcome of change {command} is not known yet; run the same command again to find out")
        self.command = command


class Refused(DfsError):
    """The cluster rejected the change. `reason` is a fixed keyword for programs, and the message explains it."""

    code = "refused"
    fields: ClassVar[tuple[str, ...]] = ("reason",)

    def __init__(self, reason: str, text: str | Explanation) -> None:
        super().__init__(text)
        self.reason = reason


class VersionChanged(Refused):
    """The key's current version is not the expected one. Nothing was stored."""

    code = "changed"

    def __init__(self, text: str) -> None:
        super().__init__("changed", text)


class PeerTooOld(Refused):
    """A message was not sent, because its receiver runs a release that does not know it. The connection stays open.

    Other processes receive this error as `Refused` with the reason 'version'.
    """

    def __init__(self, receiver: str, release: str = "") -> None:
        older = f"an older dfs ({release})" if release else "an older dfs"
        fact = f"{receiver} runs {older}, which does not support this request"
        super().__init__("version", explained(fact, UPGRADE(it="it")))


class ChunksCondemned(Refused):
    """Garbage collection deleted chunks that an upload was reusing. Nothing was stored; repeat the upload.

    `addresses` lists those chunks in hexadecimal. It is empty if `reason` is 'stale': the nodes confirmed their copies
    so long ago that any of the upload's chunks may have been deleted since.
    """

    code = "condemned"
    fields = ("reason", "addresses")

    def __init__(self, reason: str, text: str, addresses: Sequence[str] = ()) -> None:
        super().__init__(reason, text)
        self.addresses = list(addresses)


class FenceBehind(DfsError):
    """A node cannot confirm which chunks it has, because it has not yet deleted all that the log tells it to delete.

    It has carried out the deletions up to log index `up_to` (its "GC fence"), but the request needs those up to
    `as_of`.
    """

    code = "behind"
    fields = ("as_of", "up_to")

    def __init__(self, as_of: int, up_to: int) -> None:
        super().__init__(
            f"the node is behind: it has applied chunk deletions up to log index {up_to}, but not yet up to {as_of}"
        )
        self.as_of, self.up_to = as_of, up_to


class StaleLayout(DfsError):
    """The request was based on an outdated cluster layout. Read the layout again."""

    code = "stale_layout"


class StoreError(DfsError):
    """The node's data directory cannot be used: it is locked, not mounted, not writable, or has another format."""

    code = "store"


class StoreFull(StoreError):
    """The node's disk is full, except for the space that the node reserves for deleting. Free up space on the node."""

    code = "full"


class FileUnusable(DfsError):
    """A local file cannot be read or written.

    It is missing or not a regular file, permission is denied, or its disk is full.
    """

    code = "file"
    fields: ClassVar[tuple[str, ...]] = ("path",)
    later_fields = ("reason",)

    reason = ""  # the message without the path

    def __init__(self, path: str, reason: str | Explanation) -> None:
        super().__init__(as_explanation(reason).within(f"{path}: "))
        self.path, self.reason = path, str(reason)


class FileThere(FileUnusable):
    """The local target file already exists and may not be replaced. It was left unchanged."""

    code = "file_there"

    def __init__(self, path: str, detail: str = "") -> None:
        super().__init__(path, f"already exists and was not overwritten{detail and f'; {detail}'}")


class FileDamaged(StoreError):
    """One of the node's databases is corrupt. `path` is the database file."""

    code = "damaged"
    fields = ("path",)

    def __init__(self, path: str, reason: str) -> None:
        super().__init__(f"{path} is damaged: {reason}")
        self.path = path


class Unconfirmed(FileUnusable):
    """A sync would delete, empty or set back many files, and needs the user's confirmation. They are unchanged.

    `path` is the folder and `count` the number of files. `wish` is a text that describes what confirming would do.
    `fact` is a short form of the message that suggests no command line options. `about` is a hash that identifies the
    set of files. `went_back` is true if the question is about files that went back or lost their content.
    `deletes` is false if a disk has changed, and confirming deletes nothing. `returned` is true if a new two-way sync
    has found local files whose keys were deleted or renamed; confirming uploads them. `unmounted` is true if the
    cause is a disk that is not mounted. `merges` is true if a first sync would merge two sets of files.
    """

    code = "unconfirmed"
    fields: ClassVar[tuple[str, ...]] = ("path", "count")

    wish = "continue as with --yes"
    went_back = False
    deletes = True
    returned = False
    unmounted = False
    merges = False

    def __init__(
        self, path: str, reason: str | Explanation, count: int, wish: str = wish, fact: str = "", about: str = ""
    ) -> None:
        super().__init__(path, reason)
        self.count, self.wish, self.fact, self.about = count, wish, fact or str(reason), about


class CatalogHalted(StoreError):
    """The node cannot apply a log entry and has stopped, since skipping it would make its catalog diverge."""

    code = "halted"
    fields = ("index", "reason")

    def __init__(self, index: int, reason: str) -> None:
        super().__init__(
            f"cannot apply log entry {index}: {reason}. This node cannot continue; upgrade it to the cluster's version"
        )
        self.index, self.reason = index, reason


class Cancelled(DfsError):
    """The transfer was cancelled by the caller that started it."""

    code = "cancelled"


class Expelled(DfsError):
    """The cluster permanently rejects this node: the node was removed, or its disk was restored from a backup."""

    code = "expelled"


class NodeNotRunning(DfsError):
    """No node is listening on the control socket. Start the node."""

    code = "not_running"
    fields: ClassVar[tuple[str, ...]] = ("socket",)

    def __init__(self, socket: str, advice: str = "start one with 'dfs-core node' or 'dfs-core local up'") -> None:
        super().__init__(Explanation(f"no node is running {f'at {socket}' if socket else 'here'}", advice, "; "))
        self.socket = socket


class NodeLocked(NodeNotRunning):
    """The node has autolock, and its machine does not have the key yet. Nothing is damaged: unlock the node.

    If the node is waiting, `reasons` says for each keeper, by name, why it has not unlocked the node.
    """

    code = "locked"
    fields = ("data_dir", "reasons")

    socket = ""

    def __init__(self, data_dir: str, reasons: Mapping[str, str] | None = None) -> None:
        self.data_dir, self.reasons = data_dir, dict(reasons or {})
        why = "".join(f"; {sentence}" for sentence in self.reason_sentences())
        advice = "Run 'dfs-core unlock' with the recovery sheet, or its passphrase if it has one"
        DfsError.__init__(self, Explanation(f"the node in {data_dir} is locked{why}", advice, ". "))

    def reason_sentences(self) -> list[str]:
        """Return one sentence for each distinct reason, with the keepers as its subject."""
        by_reason: dict[str, list[str]] = {}
        for keeper, reason in sorted(self.reasons.items()):
            by_reason.setdefault(reason, []).append(keeper)
        return [
            f"{'each of ' if len(keepers) > 1 else ''}{some_names(keepers)} {reason}"
            for reason, keepers in by_reason.items()
        ]


class NodeFailed(DfsError):
    """A node process started on this machine exited, or did not become ready in time. `node` is its name."""

    code = "node_failed"
    fields = ("node", "reason")

    def __init__(self, node: str, reason: str) -> None:
        super().__init__(f"{node}: {reason}")
        self.node, self.reason = node, reason


def _all_types(base: type[DfsError]) -> list[type[DfsError]]:
    return [base] + [kind for child in base.__subclasses__() for kind in _all_types(child)]


_BY_CODE: dict[str, type[DfsError]] = {}
for _kind in _all_types(DfsError):
    _BY_CODE.setdefault(_kind.code, _kind)


def from_wire(code: str, text: str, facts: Mapping[str, Any], *, node: str = "the node") -> DfsError:
    """Recreate an error received from another process, keeping its message. Unknown codes become `PeerRefused`.

    FileDamaged becomes PeerUnreachable. The damaged database belongs to the other node, which restarts to repair it;
    the caller must not conclude that one of its own files is damaged.
    """
    kind = _BY_CODE.get(code)
    length, advice = facts.get("problem_length"), facts.get("advice")
    if isinstance(length, int) and isinstance(advice, str):
        separator, public = text[length : len(text) - len(advice)], str(facts.get("public_problem", ""))
        explanation = Explanation(text[:length], advice, separator, public, summary=str(facts.get("summary", "")))
    else:
        explanation = Explanation(text)
    if str(explanation) != text:
        explanation = Explanation(text)
    if kind is FileDamaged:
        return PeerUnreachable(node, explanation)
    if kind is PeerTimeout and facts.get("is_busy"):
        kind = NodeBusy
    if kind is NotEnoughCopies and all(name in facts for name in ("folder", "quota_bytes", "used_bytes")):
        kind = QuotaExceeded
    if kind is None or not all(name in facts for name in kind.fields):
        return PeerRefused(node, explanation, code)
    error = kind.__new__(kind)
    error.reword(explanation)
    for name in (*kind.fields, *kind.later_fields):
        if name in facts:
            setattr(error, name, facts[name])
    return error
