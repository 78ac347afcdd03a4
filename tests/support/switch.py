"""Run-time state of the mutated source that `tests/mutants.py` creates: the active mutant and the mutants reached.

Programs that a test starts share this state through environment variables.
"""

import mmap
import os

MARKS = 1 << 12

on = int(os.environ.get("MUTANTS_ON", "-1"))
reached: bytearray | mmap.mmap = bytearray(MARKS)
if folder := os.environ.get("MUTANTS_MARKS"):
    with open(os.path.join(folder, os.environ.get("PYTEST_XDIST_WORKER", "none")), "a+b") as file:  # noqa: PTH118, PTH123
        file.truncate(MARKS)
        reached = mmap.mmap(file.fileno(), MARKS)


def is_on(number: int) -> bool:
    reached[number] = 1
    return number == on
