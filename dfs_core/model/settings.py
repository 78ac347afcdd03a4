"""The cluster settings: their names, defaults and limits.

The catalog stores only settings that were changed. The limits `least` and `most` affect how log entries are applied, so
they must never change. The minimum for users, `sensible`, is checked before an entry is proposed and may change.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from dfs_core.limits import (
    CHUNK_BYTES_DEFAULT,
    CHUNK_BYTES_MAX,
    CHUNK_BYTES_MIN,
    COPIES_DEFAULT,
    COPIES_MAX,
    GIB,
    KIB,
    MIB,
)
from dfs_core.model.copies.layout import FEATURE_LEVEL, LEVEL_COMPRESSION, LEVEL_UNLOCK_SETTINGS
from dfs_core.model.ids import ClusterId
from dfs_core.model.setting_values import UNLOCK_FROM, UNLOCK_WITHIN, WORDS, is_duration, is_size

_MINUTE_MS = 60_000
_DAY_MS = 86_400_000
_YEARS_MS = 3650 * _DAY_MS


@dataclass(frozen=True, slots=True)
class Setting:
    """The definition of an integer cluster setting, which ranges from `least` to `most` inclusive.

    `means` is its description for users.
    """

    default: int
    least: int
    most: int
    means: str
    sensible: int = 0  # the lowest value that users may choose, apart from 0 if `least` allows it
    level: int = 0  # the feature level from which the log accepts the setting


SETTINGS: Mapping[str, Setting] = {
    "copies": Setting(COPIES_DEFAULT, 1, COPIES_MAX, "target number of copies of each chunk"),
    "chunk_bytes": Setting(
        CHUNK_BYTES_DEFAULT,
        CHUNK_BYTES_MIN,
        CHUNK_BYTES_MAX,
        "size of the chunks into which newly stored files are split",
    ),
    "compress": Setting(
        1,
        0,
        1,
        "whether new versions are compressed and stored as differences from older ones; off in clusters created"
        " before 0.10.0",
        level=LEVEL_COMPRESSION,
    ),
    "out_ms": Setting(
        10 * _MINUTE_MS, 1_000, _DAY_MS, "how long a node may be unreachable before its copies are rebuilt elsewhere"
    ),
    "grace_ms": Setting(
        _DAY_MS, 0, _YEARS_MS, "how long a chunk is kept after no version needs it any more, in log time", 1_000
    ),
    "history_versions": Setting(10, 1, 100, "number of a key's newest versions that are kept regardless of age"),
    "history_ms": Setting(
        30 * _DAY_MS,
        0,
        _YEARS_MS,
        "how long a replaced version is kept, in log time; if a key has more than 100 versions, some are deleted"
        " sooner",
        1_000,
    ),
    "removed_ms": Setting(30 * _DAY_MS, 1_000, _YEARS_MS, "how long a removed key can be restored, in log time"),
    "repair_bytes_s": Setting(
        0,
        0,
        1 << 50,
        "rate limit of each node for repair and rebalancing, in bytes per second; 0 means no limit",
        16 * KIB,
    ),
    "scrub_ms": Setting(
        30 * _DAY_MS, 1_000, _YEARS_MS, "time between scrub passes, in which a node checks all its chunks", _MINUTE_MS
    ),
    "snapshot_ms": Setting(
        _DAY_MS,
        1_000,
        _YEARS_MS,
        "longest time from a change to the next snapshot (backup) of the catalog, in log time",
        _MINUTE_MS,
    ),
    "upload_silence_ms": Setting(
        _DAY_MS, _MINUTE_MS, _YEARS_MS, "how long an interrupted upload is kept before it is abandoned"
    ),
    UNLOCK_WITHIN: Setting(
        _DAY_MS,
        1_000,
        _YEARS_MS,
        "how long a node with autolock may be away and still be unlocked by another, in that node's running time",
        level=LEVEL_UNLOCK_SETTINGS,
    ),
    UNLOCK_FROM: Setting(
        0,
        0,
        1,
        "from where a node with autolock may ask others to unlock it: same-network or anywhere",
        level=LEVEL_UNLOCK_SETTINGS,
    ),
}


def default_settings(cluster: bytes) -> dict[str, int]:
    """Return the values that the settings have in the cluster with this id until somebody changes them."""
    defaults = {name: setting.default for name, setting in SETTINGS.items()}
    return defaults | {"compress": int(ClusterId(cluster).compresses_by_default)}


def refusal(name: str, value: int, level: int = FEATURE_LEVEL) -> str:
    """Return the reason why the setting cannot have this value, or "" if it can.

    This check runs when a log entry is applied, and its text becomes part of the stored outcome. It must therefore not
    mention settings above the cluster's feature `level`, which older releases do not know.
    """
    known = {each: setting for each, setting in SETTINGS.items() if setting.level <= level}
    setting = known.get(name)
    if setting is None:
        return f"unknown setting '{name[:40]}'; the settings are {', '.join(sorted(known))}"
    if not setting.least <= value <= setting.most:
        return f"{name} must be {setting.least} to {setting.most} ({setting.means}), not {value}"
    return ""


def user_refusal(name: str, value: int) -> str:
    """Return the reason why a user may not choose this value for the setting, or "" if it is allowed."""
    setting = SETTINGS.get(name)
    if setting is None or (not refusal(name, value) and (value >= setting.sensible or value == 0)):
        return refusal(name, value)
    return f"{name} must be {_range(name)}, not {_refused_value(name, value)}"


def user_minimums(setting: Setting) -> tuple[int, ...]:
    """Return the lowest values that users may choose for a setting.

    The result is (minimum,), or (0, minimum) if 0 is allowed although the values between the two are not.
    """
    if setting.least == 0 and setting.sensible:
        return 0, setting.sensible
    return (max(setting.least, setting.sensible),)


def format_setting(name: str, value: int) -> str:
    """Format a setting's value, such as "4,194,304 (4 MiB)". The larger unit is added only for an exact multiple."""
    if name in WORDS and value in (0, 1):
        return WORDS[name][value]
    units: tuple[tuple[int, str], ...] = ()
    if is_duration(name):
        units = ((_DAY_MS, "d"), (_MINUTE_MS, "min"), (1000, "s"))
    if is_size(name):
        units = ((GIB, "GiB"), (MIB, "MiB"), (KIB, "KiB"))
    for size, unit in units:
        if value and value % size == 0:
            return f"{value:,} ({value // size:,} {unit})"
    return f"{value:,}"


def _range(name: str) -> str:
    if name in WORDS:
        return " or ".join(reversed(WORDS[name]))
    least = " or ".join(format_setting(name, value) for value in user_minimums(SETTINGS[name]))
    return f"{least} to {format_setting(name, SETTINGS[name].most)}"


def _refused_value(name: str, value: int) -> str:
    """Format a value that is out of range, with a hint if it looks like a duration whose unit was forgotten."""
    if is_duration(name) and value % 1000 and value < SETTINGS[name].most:
        return f"{value:,} milliseconds; for another unit, write it like 90s or 12h"
    return format_setting(name, value)
