"""Ask the operating system whether a time server keeps its clock right."""

from __future__ import annotations

import struct
import subprocess

_TIMEX = struct.Struct("@illl")  # the start of `struct timex` on Linux and macOS: modes, offset, freq, maxerror
_TIMEX_BYTES = 512  # more than the whole struct
_UNSYNCHRONIZED_US = 16_000_000  # the kernel's maximum error without a time server
_TIMEOUT_S = 5.0


def is_clock_synchronized() -> bool:
    """Return False also if that is unknown. Does blocking I/O."""
    import ctypes  # imported late: only a wrong clock needs it

    timex = ctypes.create_string_buffer(_TIMEX_BYTES)  # without modes, the call changes nothing
    adjtime = getattr(ctypes.CDLL(None), "ntp_adjtime", None)
    if adjtime is not None and adjtime(timex) >= 0:
        *_, error_us = _TIMEX.unpack_from(timex)
        return bool(error_us < _UNSYNCHRONIZED_US)
    # The sandbox of the system service forbids that call.
    command = ["timedatectl", "show", "--property=NTPSynchronized", "--value"]
    try:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=_TIMEOUT_S, check=False)
    except (OSError, subprocess.TimeoutExpired):
        return False
    return done.stdout.strip() == b"yes"
