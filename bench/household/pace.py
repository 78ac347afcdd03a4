"""The pace of the first upload: what each tenth of the files has cost."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple

import msgspec

from bench.household.files import DOCUMENT_BYTES, PHOTO_BYTES


class Progress(NamedTuple):
    """The files that are stored at one moment, and what the nodes have used until then."""

    files: float
    file_bytes: float
    seconds: float
    nodes_cpu_s: float
    written_bytes: float


class Tenth(msgspec.Struct):
    """The costs of a tenth of the files. They can be compared only between tenths with the same share of photos."""

    photo_share: float
    files_per_s: float
    nodes_cpu_s_per_file: float
    written_per_file: float


def tenths(samples: Sequence[Progress]) -> list[Tenth]:
    """Divide an upload into tenths. The first sample is from before it, and the last from after it."""
    first, last = samples[0].files, samples[-1].files
    if last <= first:  # a resumed run has found all files stored
        return []
    inner_bounds = [_progress_at(samples, first + (last - first) * number / 10) for number in range(1, 10)]
    return [_tenth(start, end) for start, end in pairwise([samples[0], *inner_bounds, samples[-1]])]


def _progress_at(samples: Sequence[Progress], files: float) -> Progress:
    """Interpolate the progress at the moment when this many files were stored."""
    before, after = next((one, other) for one, other in pairwise(samples) if other.files >= files)
    share = (files - before.files) / (after.files - before.files)
    return Progress(*(start + (end - start) * share for start, end in zip(before, after, strict=True)))


def _tenth(start: Progress, end: Progress) -> Tenth:
    files = end.files - start.files
    mean_bytes = (end.file_bytes - start.file_bytes) / files
    return Tenth(
        photo_share=(mean_bytes - DOCUMENT_BYTES) / (PHOTO_BYTES - DOCUMENT_BYTES),
        files_per_s=files / (end.seconds - start.seconds),
        nodes_cpu_s_per_file=(end.nodes_cpu_s - start.nodes_cpu_s) / files,
        written_per_file=(end.written_bytes - start.written_bytes) / files,
    )
