"""compression.json: frames to read. No test may expect a frame to be made, because zstd's output is not stable."""

import json
from pathlib import Path

import pytest
from blake3 import blake3

from dfs_core.errors import IntegrityError
from dfs_core.model.content.compression import decompress

VECTORS = json.loads(Path(__file__).with_name("compression.json").read_text())


def read(case):
    return decompress(bytes.fromhex(case["frame"]), case["length"], [base.encode() for base in case["bases"]])


@pytest.mark.parametrize("case", VECTORS["frames"], ids=lambda case: case["why"])
def test_a_recorded_frame_is_read(case):
    assert blake3(read(case)).hexdigest() == case["content_hash"]


@pytest.mark.parametrize("case", VECTORS["refused_frames"], ids=lambda case: case["why"])
def test_a_recorded_bad_frame_is_refused(case):
    with pytest.raises(IntegrityError):
        read(case)
