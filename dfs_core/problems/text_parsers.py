"""The decoder for texts that arrive without fields. No other module may look into a message that dfs has worded.

Some channels carry only text: the reason in a goodbye, the event log, the mark of a rejected node, the state of a
synced folder, and the error output of a child process. The last release searches our goodbyes for the same phrases,
and marks and states stay on the disk, so the phrases here must never change.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import NamedTuple

from dfs_core.problems.advice import ARROW, REJOIN_HERE, Explanation, with_advice

# -- errors and findings

PORT_IN_USE = "another program uses that port"
LOCAL_NETWORK = "System Settings > Privacy & Security > Local Network"
DISK_ACCESS = "System Settings > Privacy & Security > Full Disk Access"


def decode_message(text: str) -> Explanation:
    """Return the problem and the advice in a message of the form "problem → advice"."""
    problem, _, advice = text.partition(ARROW)
    return Explanation(problem, advice)


_SYNC_ADVICE = {
    "move_folder": r"(.*)(\. )(If you have moved it, run 'dfs-core folder move .*)",
    "other_cluster": r"(.*)(: )(to sync it with the new cluster, remove it .*)",
    "exclude": r"(.*)(\. )(Make room, or exclude files with 'dfs-core folder add --exclude')",
    "free": r"(.*)( → )(see 'dfs-core free')",
    "restore": r"(.*)(\. )('dfs-core restore' brings them back)",
}


def decode_sync_text(text: str) -> Explanation:
    """Return the parts of a question, a note or a file's problem in the state of a synced folder."""
    for kind, pattern in _SYNC_ADVICE.items():
        if found := re.fullmatch(pattern, text, re.DOTALL):
            return Explanation(found[1], found[3], found[2], kind=kind)
    return Explanation(text)


def without_subject(text: str, subject: str) -> str:
    """Return a peer's or a folder's error without the address or path that it begins with."""
    return text.removeprefix(subject)


def names_privacy_setting(text: str) -> bool:
    """Return whether an error that another process has reported names one of the privacy settings of macOS."""
    return LOCAL_NETWORK in text or DISK_ACCESS in text


# -- the error output of a child process


def child_error(line: str) -> str:
    """Return the message in the last line that a failed `dfs-core` process has printed."""
    return line.removeprefix("dfs-core: ")


def says_no_marker(message: str) -> bool:
    """Return whether the last message of a node says that its data directory has no node."""
    return "(it has no marker file)" in message


def says_port_in_use(message: str) -> bool:
    """Return whether the `child_error` of a node says that it could not listen on its port."""
    return PORT_IN_USE in message


# -- the event log

LOST_LINK = "lost the link to "


class LoggedEvent(NamedTuple):
    """The meaning of a line of the event log. One of its fields is set."""

    is_back: bool  # a node has connected
    lost: str  # the node to which the link was lost
    state: str  # the cluster's new health state


def decode_event(text: str) -> LoggedEvent | None:
    """Return the meaning of a line of the event log, or None if it is about neither a link nor the health."""
    found = re.match(rf"(connected to )|{LOST_LINK}([^:]+)|the cluster is ([A-Z]+)", text)
    return LoggedEvent(bool(found[1]), found[2] or "", found[3] or "") if found else None


def says_invited(text: str) -> bool:
    """Return whether a line of the event log says that an invitation was created."""
    return text.startswith("an invitation for ")


# -- why a node refuses a link

GOODBYE = "it said goodbye: "  # in the error of a link, this precedes the reason that the other side has sent
REFUSED = "refused: "  # the prefix of every lasting refusal
WAS_REMOVED = "it was removed from the cluster"
REMOVED = f"{REFUSED}{WAS_REMOVED}, and its id never returns; 'dfs-core join' into an empty folder"
COPIED = "Its folder was copied or put back from a backup, and must not be used again"
GIVEN_UP = "a forced recovery went on without it"
STILL_MEMBER = "It is still a member of generation"  # followed by the number and the id of that generation
TWICE = "was begun twice, by two forced recoveries. Decide which one goes on, and join the other's machines anew"
ORIGINAL_RUNS = "another process is still running as the same node"
OTHER_RESTORE = "it belongs to another restore of this cluster"  # true of either side, so it lacks the prefix REFUSED
# These two refusals are temporary, and therefore lack the prefix REFUSED.
WAIT = "an earlier process of the same node may still be running; this one is accepted as soon as that one is gone"
STOPPED = "this node is stopped"  # `recovery force-quorum` is using the node's identity
# A listener that shares no protocol with the dialler says with these two which side is older. Neither has the prefix
# REFUSED, for which released nodes advise to rejoin.
NO_PROTOCOL = "no protocol in common: "  # begins the goodbye of the older side, in every release
RUNS_TOO_OLD = "runs a release that is too old for"  # without NO_PROTOCOL, this is in the goodbye of the newer side


def is_sender_older(goodbye: str) -> bool | None:
    """Return whether the side that has sent `goodbye` is the older one, or None if protocols are not the reason."""
    if goodbye.startswith(NO_PROTOCOL):
        return True
    return False if RUNS_TOO_OLD in goodbye else None


class Refusal(NamedTuple):
    """What the error of a link says about a refusal. All fields are false if it contains none."""

    reason: str  # of a lasting refusal, without the prefix REFUSED
    by_peer: bool  # the other side refuses this node, lastingly or with WAIT
    is_removed: bool
    is_permanent: bool  # the node was removed, or its data directory is a copy; a ban expires
    is_duplicate: bool  # another process may be running as the same node
    is_given_up: bool  # a forced recovery has left the node out
    is_split: bool  # two forced recoveries have begun the same generation of the log
    is_other_restore: bool  # one side is a vault that follows a rival of the other side's generation
    is_expected: bool  # a normal step of a forced recovery or a restart
    generation: int  # of the log that has continued without the node, or 0
    rejoin: tuple[int, bytes] | None  # the number and id of the generation of which the node is still a member
    destroyed: str  # the node that the advice names for `recovery force-quorum --destroyed`

    @property
    def summary(self) -> str:
        """The `reason` without the remarks that follow it."""
        return self.reason.partition(";")[0]


@lru_cache(maxsize=256)  # a node checks the error of each of its links, often every second
def decode_refusal(text: str) -> Refusal:
    """Return the refusal in `text`: the error of a link, or a reason as it is sent or recorded in a data directory."""
    reason = text.partition(REFUSED)[2]
    generation = re.search(rf"{GIVEN_UP} as generation (\d{{1,9}})", text)
    member = re.search(rf"{STILL_MEMBER} (\d{{1,9}}) \(([0-9a-f]{{32}})\)", text)
    is_removed = f"{REFUSED}{reason}".startswith(REMOVED)
    return Refusal(
        reason=reason,
        by_peer=text.partition(GOODBYE)[2].startswith((REFUSED, WAIT)),
        is_removed=is_removed,
        is_permanent=is_removed or COPIED in reason,
        is_duplicate=WAIT in text or ORIGINAL_RUNS in text,
        is_given_up=GIVEN_UP in text,
        is_split=TWICE in text,
        is_other_restore=OTHER_RESTORE in text,
        is_expected=any(phrase in text for phrase in (STILL_MEMBER, STOPPED, WAIT)),
        generation=int(generation[1]) if generation else 0,
        rejoin=(int(member[1]), bytes.fromhex(member[2])) if member else None,
        destroyed=decode_message(text).advice.partition("--destroyed ")[2].partition("'")[0],
    )


def reworded(text: str, *, advised: bool = True) -> str:
    """Return the error of a link, or the reason for a refusal, as users should read it.

    REMOVED and COPIED are sent unchanged, although they advise to discard the data directory.
    """
    if text == f"{GOODBYE}the node is stopping":
        return "it is stopping"
    removed = with_advice(WAS_REMOVED, REJOIN_HERE(option="") if advised else "")
    copied = "Its data directory was copied or restored from a backup"
    return text.replace(REMOVED.removeprefix(REFUSED), removed).replace(COPIED, copied)
