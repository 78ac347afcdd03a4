"""Reduce the cases of expensive tables to fixed samples, unless `--whole` is given.

A test that is marked `pairwise` keeps every pair of its parameters' values. Most faults depend on one or two
parameters, and such a sample of three or more is much smaller than their cross product. A test that is marked `sampled`
keeps a third of its cases, or of that sample; `one_in=6` keeps a sixth. Both keep the cases that a mark names because
they once failed, and those that detect a recorded mutant.
"""

import json
import math
import zlib
from collections import defaultdict
from itertools import combinations

import pytest

MUTANTS = "tests/mutants.json"
MARKS = ("pairwise", "sampled")


@pytest.hookimpl(tryfirst=True)  # before `-k` and `-m`, so that they do not change the sample
def pytest_collection_modifyitems(config, items):
    recorded = json.loads((config.rootpath / MUTANTS).read_text(encoding="utf-8"))
    detectors = {mutant["test"] for mutant in recorded["noticed"]}
    tests = defaultdict(list)
    for item in items:
        if any(map(item.get_closest_marker, MARKS)):
            tests[item.parent, item.originalname].append(item)
    left_out = {item for cases in tests.values() for item in set(cases) - _sample(cases, detectors)}
    config.hook.pytest_deselected(items=list(left_out))
    items[:] = [item for item in items if item not in left_out]


def _sample(cases, detectors):
    marks = {mark.name: mark for mark in cases[0].iter_markers() if mark.name in MARKS}
    failed = {name for mark in marks.values() for name in mark.kwargs.get("once_failed", ())}
    needed = {case for case in cases if case.nodeid in detectors or case.callspec.id in failed}
    chosen = _with_all_pairs(cases, needed) if "pairwise" in marks else set(cases)
    if "sampled" in marks:  # every third case in order could always have the same value of a parameter
        shuffled = sorted(chosen, key=lambda case: zlib.crc32(case.callspec.id.encode()))
        chosen = needed.union(shuffled[: math.ceil(len(shuffled) / marks["sampled"].kwargs.get("one_in", 3))])
    return chosen


def _with_all_pairs(cases, needed):
    pairs, chosen = dict(zip(cases, _pairs(cases), strict=True)), set(needed)
    missing = set().union(*pairs.values()).difference(*(pairs[case] for case in chosen))
    while missing:
        best = max(cases, key=lambda case: len(pairs[case] & missing))
        chosen.add(best)
        missing -= pairs[best]
    return chosen


def _pairs(cases):
    """Yield the pairs of values of each case. Values are numbered, because not all can be hashed."""
    known = defaultdict(list)
    for case in cases:
        numbered = []
        for name, value in case.callspec.params.items():
            if value not in known[name]:
                known[name].append(value)
            numbered.append((name, known[name].index(value)))
        if len(numbered) < 3:
            raise pytest.UsageError(f"{case.nodeid}: `pairwise` needs at least three parameters")
        yield set(combinations(numbered, 2))
