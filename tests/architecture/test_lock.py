"""constraints.txt agrees with pyproject.toml. If it does not, run `make lock`."""

from collections.abc import Iterable
from itertools import chain

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tools.lock import BUILD_REQUIREMENTS, PLATFORMS, PYTHONS, Platform
from tools.packages.project import LOCK, PYPROJECT, PYTHON

PROJECT = PYPROJECT["project"]
RANGES = [*chain(BUILD_REQUIREMENTS, PROJECT["dependencies"], *PROJECT["optional-dependencies"].values())]
PINS = [line for line in LOCK.read_text(encoding="utf-8").splitlines() if not line.startswith("#")]

on_each_platform = pytest.mark.parametrize("platform", PLATFORMS, ids=lambda platform: platform.uv_name)


def applying(lines: Iterable[str], platform: Platform, python: str) -> list[Requirement]:
    environment = {"sys_platform": platform.system, "platform_machine": platform.machine, "python_version": python}
    return [each for each in map(Requirement, lines) if not each.marker or each.marker.evaluate(environment)]


@on_each_platform
def test_each_dependency_is_locked_to_one_version_of_its_range(platform):
    for python in platform.pythons:
        pins = applying(PINS, platform, python)
        locked = {pin.name: str(pin.specifier).removeprefix("==") for pin in pins}
        assert len(locked) == len(pins)
        for needed in applying(RANGES, platform, python):
            version = locked.get(canonicalize_name(needed.name))
            assert version and version in needed.specifier, f"{needed} on Python {python}: run 'make lock'"


def test_the_lock_covers_the_oldest_python_and_that_of_the_packages():
    assert {PROJECT["requires-python"].removeprefix(">="), PYTHON} <= set(PYTHONS)


@on_each_platform
def test_a_python_that_is_newer_than_the_lock_gets_the_ranges(platform):
    newest_minor = int(PYTHONS[-1].removeprefix("3."))
    assert not applying(PINS, platform, f"3.{newest_minor + 1}")
