"""Regenerate records.json: `python tests/vectors/make_records.py`. Only for a new version of the format."""

import json
from pathlib import Path

from dfs_core.crypto.record_layer import RecordWriter

SECRET = bytes(range(32))
SAID = [b"", b"a", b"a", bytes(range(256))]


def main() -> None:
    records = {}
    for side in ("dialler", "listener", "dialler_chacha", "listener_chacha"):
        writer = RecordWriter(SECRET, dialled="dialler" in side, chacha="chacha" in side)
        buffer = memoryview(bytearray(1000))
        records[side] = [{"says": data.hex(), "record": writer.seal(data, buffer).hex()} for data in SAID]
    content = {"secret": SECRET.hex(), **records}
    Path(__file__).with_name("records.json").write_text(json.dumps(content, indent=1) + "\n")


if __name__ == "__main__":
    main()
