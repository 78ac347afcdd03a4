"""Which files the guard holds, for each kind of evidence."""

import pytest

from dfs_core.sync.plan.guard_rules import Deletions, Evidence, decide
from dfs_core.sync.plan.losses import Loss


def files(count, loss=Loss.SET_BACK):
    return {f"k/d/{number}": loss for number in range(count)}


def gone(keys, **facts):
    return Deletions(keys, keys, **facts)


def wiped(count, **facts):
    return gone(files(count), hardly_any_left=True, **facts)


def held(evidence, max_delete=None):
    findings = decide(evidence, max_delete)
    return {*findings.damaged, *findings.deleted, *findings.linked}


SIX = files(6)
EMPTIED = files(6, Loss.EMPTIED)
NEAR_AND_FAR = gone(["k/d/near", "k/far"])
CASES = {
    "a rebuild": (Evidence(300, spoiled=files(12), missing_here=NEAR_AND_FAR), ()),
    "half of the folder": (Evidence(12, spoiled=SIX), ()),
    "most of the folder": (Evidence(11, spoiled=SIX), SIX),
    "both files of the folder": (Evidence(2, spoiled=files(2)), ()),
    "just below a large number": (Evidence(10**6, spoiled=files(999)), ()),
    "a large number": (Evidence(10**6, spoiled=files(1000)), files(1000)),
    "several passes add up": (Evidence(20, spoiled=SIX, recently_spoiled=5), SIX),
    "held files stay held": (Evidence(300, spoiled=files(1), waiting=SIX), files(1)),
    "a folder of rotated logs": (Evidence(6, new_files=6, spoiled=EMPTIED), ()),
    "new files hide no restore": (Evidence(6, new_files=6, spoiled=SIX), SIX),
    "a checkout": (Evidence(6, checked_out=SIX), ()),
    "emptied files explain no deletion": (Evidence(9, spoiled=EMPTIED, missing_here=NEAR_AND_FAR), SIX),
    "a restore explains the changes in its directory": (
        Evidence(10, spoiled=SIX, missing_here=NEAR_AND_FAR, checked_out=["k/d/code", "k/code"]),
        [*SIX, "k/d/near", "k/d/code"],
    ),
    "a restore explains no later deletion": (
        Evidence(
            9,
            spoiled=SIX,
            missing_here=gone(["k/d/then", "k/d/later"]),
            waiting=SIX | {"k/d/then": Loss.MISSING_HERE},
            long_waiting=SIX,
        ),
        [*SIX, "k/d/then"],
    ),
    "a large directory is deleted": (Evidence(9000, missing_here=gone(files(5000))), ()),
    "all is gone here": (Evidence(6, missing_here=wiped(6)), SIX),
    "all is gone there": (Evidence(6, missing_there=wiped(6)), SIX),
    "the last two files": (Evidence(2, missing_here=wiped(2)), ()),
    "two files below a mistyped prefix": (Evidence(missing_here=wiped(2, were_synced=False)), files(2)),
    "a few files are replaced": (Evidence(6, missing_here=wiped(6, are_replaced=True)), ()),
    "many files are replaced": (Evidence(10, missing_here=wiped(10, are_replaced=True)), files(10)),
    "an unanswered deletion": (Evidence(300, missing_here=gone(files(7), unconfirmed=SIX)), SIX),
    "a directory moves behind a symlink": (Evidence(300, below_symlinks=SIX, behind_symlinks=SIX), SIX),
    "a symlink replaces a directory": (Evidence(300, below_symlinks=files(12)), ()),
    "a symlink replaces most of the folder": (Evidence(9, below_symlinks=SIX), SIX),
}


@pytest.mark.parametrize(("evidence", "expected"), CASES.values(), ids=CASES)
def test_only_the_files_of_a_disaster_are_held(evidence, expected):
    assert held(evidence) == set(expected)


def test_a_limit_replaces_the_rules_about_deletions():
    assert held(Evidence(6, missing_here=wiped(6)), max_delete=6) == set()
    assert held(Evidence(300, missing_here=gone(SIX)), max_delete=5) == set(SIX)
