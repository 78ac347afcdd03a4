"""Log commands that are damaged, truncated or from another release. Their encoding is tested in tests/vectors."""

import json

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from dfs_core.encoding.commands import Tick, decode_batch, decode_command, encode_batch, encode_command
from dfs_core.errors import RemoteProtocolError
from tests.architecture.source_tree import ROOT

ID = b"i" * 16
RECORDED = json.loads((ROOT / "tests/vectors/commands.json").read_text(encoding="utf-8"))["commands"]
COMMANDS = {case["type"]: bytes.fromhex(case["encoded"]) for case in RECORDED}


@pytest.mark.parametrize("kind", COMMANDS)
def test_a_truncated_command_is_refused(kind):
    for end in range(len(COMMANDS[kind])):
        with pytest.raises(RemoteProtocolError):
            decode_command(COMMANDS[kind][:end])


@given(st.binary(max_size=200))
def test_decoding_random_bytes_raises_only_the_documented_error(data):
    for decode in (decode_command, decode_batch):
        try:
            decode(data)
        except RemoteProtocolError:
            continue


@given(st.sampled_from(list(COMMANDS.values())), st.data())
def test_decoding_a_damaged_command_raises_only_the_documented_error(encoded, draw):
    damaged = bytearray(encoded)
    damaged[draw.draw(st.integers(0, len(damaged) - 1))] ^= draw.draw(st.integers(1, 255))
    try:
        decode_command(bytes(damaged))
    except RemoteProtocolError:
        return


def test_a_batch_with_an_unknown_command_can_be_read():
    """The entry is already in the log; `catalog.apply` decides which of its commands cannot be applied."""
    unknown = msgspec.msgpack.encode({"type": "of a newer version", "id": ID})
    batch = decode_batch(encode_batch(0, [encode_command(Tick(ID)), unknown]))
    assert decode_command(batch.commands[0]) == Tick(ID)
    with pytest.raises(RemoteProtocolError):
        decode_command(batch.commands[1])
