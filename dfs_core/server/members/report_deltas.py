"""Send a node's reports as deltas, because a report has about 450 bytes and hardly changes from second to second.

The base of a delta is the previous report on the same link, so the first report on a link is sent whole. A delta is a
zlib stream with the base as its dictionary. The stream includes a checksum of that dictionary, so a receiver with
another base notices it, and requests a whole report.
"""

from __future__ import annotations

import zlib
from functools import lru_cache
from typing import NamedTuple
from weakref import WeakKeyDictionary

import msgspec

from dfs_core.encoding.control_messages import Load
from dfs_core.encoding.peer_messages import NodeReport, ReportDelta, ResendReport, Silence
from dfs_core.limits import DOWN_AFTER_S, MIB, RESERVE_BYTES_MIN, SHARE_PACKET_S
from dfs_core.model.space.fullness import is_full
from dfs_core.transport.link import Link

REPORT_BYTES_MAX = MIB  # after decompression
_MEMORY_LEVEL = 3  # clearing the tables of zlib's default takes longer than compressing a report


_DECODER = msgspec.msgpack.Decoder(NodeReport)
_NO_LOAD = Load()


def _without_drift(report: NodeReport) -> NodeReport:
    """Return `report` without the values that change on an idle node because of time and other programs."""
    full = is_full(report.free, report.capacity, report.chunk_bytes)
    log_room = min(report.log_room, RESERVE_BYTES_MIN)
    percent = 100 * report.free // max(report.capacity, 1)  # the thresholds of alerts are whole percents
    free = -1 if full else percent
    silences = [Silence(each.node, float(each.silent_s >= DOWN_AFTER_S)) for each in report.silences]
    return msgspec.structs.replace(
        report,
        started_s=0.0,
        load=_NO_LOAD,
        free=free,
        disk_free=0,
        log_room=log_room,
        silences=silences,
        problems=[each.without_texts() for each in report.problems],
    )


def has_news(report: NodeReport, previous: NodeReport | None) -> bool:
    """Return whether `report` differs from the `previous` one of its node by more than an idle node's drift."""
    return previous is None or _without_drift(previous) != _without_drift(report)


@lru_cache(maxsize=1)  # most links have the same base
def _packed(encoded: bytes, base: bytes) -> bytes:
    compressor = zlib.compressobj(memLevel=_MEMORY_LEVEL, zdict=base) if base else zlib.compressobj()
    return compressor.compress(encoded) + compressor.flush()


class _ReportForms(NamedTuple):
    """A report in the forms that are the same for all links."""

    report: NodeReport
    encoded: bytes
    without_drift: NodeReport


class ReportSender:
    """Sends this node's reports, and remembers the last one on each link."""

    def __init__(self) -> None:
        self._sent: WeakKeyDictionary[Link, _ReportForms] = WeakKeyDictionary()
        self._newest: _ReportForms | None = None

    def send(self, link: Link, report: NodeReport, within_s: float = SHARE_PACKET_S) -> None:
        """Send `report`. Unless it has news for the peer, it waits up to `within_s` to share a packet."""
        if self._newest is None or self._newest.report is not report:
            self._newest = _ReportForms(report, msgspec.msgpack.encode(report), _without_drift(report))
        newest, previous = self._newest, self._sent.get(link)
        delta = ReportDelta(_packed(newest.encoded, previous.encoded if previous else b""), whole=previous is None)
        may_wait = previous is not None and previous.without_drift == newest.without_drift
        if link.notify(delta, within_s=within_s if may_wait else 0.0):
            self._sent[link] = newest

    def forget(self, link: Link) -> None:
        """Send the next report on `link` whole."""
        self._sent.pop(link, None)


class ReportReceiver:
    """Rebuilds the reports of peers."""

    def __init__(self) -> None:
        self._bases: WeakKeyDictionary[Link, bytes] = WeakKeyDictionary()

    def receive(self, link: Link, message: ReportDelta) -> NodeReport | None:
        """Return the report in `message`. Returns None, and requests a whole report, if it cannot be rebuilt."""
        base = b"" if message.whole else self._bases.get(link, b"")
        try:
            encoded = zlib.decompressobj(zdict=base).decompress(message.packed, REPORT_BYTES_MAX)
            report = _DECODER.decode(encoded)
        except (zlib.error, msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            link.notify(ResendReport())
            return None
        self._bases[link] = encoded
        return report
