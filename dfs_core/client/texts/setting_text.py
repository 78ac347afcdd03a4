"""Parse and format the values of cluster settings, for the command line and the dashboard."""

from __future__ import annotations

import re

from dfs_core.client.texts.rate_text import refuse_bits
from dfs_core.errors import InvalidInput
from dfs_core.model.quantities import parse_duration, parse_size
from dfs_core.model.setting_values import WORDS, is_duration, is_size
from dfs_core.util.format import format_size

COMPRESS = "compress"
_SWITCH_VALUES = {"off": 0, "no": 0, "false": 0, "0": 0, "on": 1, "yes": 1, "true": 1, "1": 1}
_UNITS_MS = {"d": 86_400_000, "h": 3_600_000, "min": 60_000, "s": 1000}


def parse_value(name: str, text: str) -> int:
    """Parse `text` as a word, number, duration or size, depending on the setting's name.

    A value may also be written as it is displayed, such as "10 min". Raises InvalidInput if `text` cannot be parsed.
    """
    if name == COMPRESS:
        if text.lower() not in _SWITCH_VALUES:
            raise InvalidInput(f"{name} must be on or off, not {text!r}")
        return _SWITCH_VALUES[text.lower()]
    if name in WORDS:
        if text.lower() not in WORDS[name]:
            raise InvalidInput(f"{name} must be {' or '.join(WORDS[name])}, not {text!r}")
        return WORDS[name].index(text.lower())
    if displayed := re.fullmatch(r"([0-9]+|[1-9][0-9]{0,2}(?:,[0-9]{3})+)(?: ?([a-z]+))?", text):
        number = int(displayed[1].replace(",", ""))
        unit = displayed[2]
        if unit is None or (unit == "ms" and is_duration(name)):
            return number
        if number and is_duration(name) and unit in _UNITS_MS:
            return number * _UNITS_MS[unit]
    if is_duration(name):
        return int(parse_duration(text) * 1000)
    if is_size(name):
        if name.endswith("_s"):
            refuse_bits(text)
            text = text.removesuffix("/s")
        return parse_size(text)
    raise InvalidInput(f"{name} must be a whole number, not {text!r}")


def format_value(name: str, value: int) -> str:
    """Format a setting's value for display: as a duration or size if its name indicates one, otherwise as a number."""
    if name in WORDS:
        return WORDS[name][bool(value)]
    if is_duration(name) and value:
        for unit, unit_ms in _UNITS_MS.items():
            if value % unit_ms == 0:
                return f"{value // unit_ms:,} {unit}"
    if is_size(name) and value % 1024 == 0:
        return format_size(value)
    return f"{value:,}"


def format_with_unit(name: str, value: int) -> str:
    """Format a setting's value for a sentence, in which a duration needs a unit even if it is in milliseconds."""
    text = format_value(name, value)
    return f"{text} ms" if is_duration(name) and text[-1].isdigit() else text


def expected_input(name: str) -> str:
    """Return a phrase that says how to write a value of the setting."""
    if name in WORDS:
        return " or ".join(WORDS[name])
    if is_duration(name):
        return "a duration, such as 90s, 30m, 12h or 7d"
    if is_size(name):
        return "a size, such as 512K or 4M"
    return "a whole number"
