"""commands.json: what is put in the log, byte for byte."""

import json
from pathlib import Path
from typing import Any

import msgspec
import pytest

from dfs_core.encoding.commands import AnyCommand, decode_batch, decode_command, encode_batch, encode_command
from dfs_core.errors import RemoteProtocolError

VECTORS = json.loads(Path(__file__).with_name("commands.json").read_text())


def plain(value: Any) -> Any:
    """The value as the vectors write it: bytes in hex, structs as maps."""
    if isinstance(value, bytes):
        return value.hex()
    if isinstance(value, msgspec.Struct):
        fields = msgspec.structs.asdict(value)
        return {name: plain(field) for name, field in fields.items() if field is not msgspec.UNSET}
    return [plain(item) for item in value] if isinstance(value, list | tuple) else value


@pytest.mark.parametrize("case", VECTORS["commands"], ids=lambda case: case["type"])
def test_a_command_is_encoded_and_decoded_as_recorded(case):
    command = decode_command(bytes.fromhex(case["encoded"]))
    assert command.__struct_config__.tag == case["type"]
    assert plain(command) == case["fields"]
    assert encode_command(command).hex() == case["encoded"]


def test_every_command_is_recorded():
    tags = {kind.__struct_config__.tag for kind in AnyCommand.__args__}
    assert tags == {case["type"] for case in VECTORS["commands"]}


@pytest.mark.parametrize("case", VECTORS["batches"], ids=lambda case: f"{len(case['commands'])} commands")
def test_a_batch_is_encoded_and_decoded_as_recorded(case):
    commands = [bytes.fromhex(command) for command in case["commands"]]
    assert encode_batch(case["elapsed_ms"], commands).hex() == case["encoded"]
    batch = decode_batch(bytes.fromhex(case["encoded"]))
    assert (batch.elapsed_ms, [bytes(command) for command in batch.commands]) == (case["elapsed_ms"], commands)


@pytest.mark.parametrize("case", VECTORS["refused"], ids=lambda case: case["why"])
def test_a_recorded_bad_command_is_refused(case):
    with pytest.raises(RemoteProtocolError, match="malformed or unknown log command"):
        decode_command(bytes.fromhex(case["encoded"]))


def test_an_unknown_field_of_a_command_is_ignored():
    case = VECTORS["ignored_field"]
    assert decode_command(bytes.fromhex(case["encoded"])).id.hex() == case["id"]


@pytest.mark.parametrize("case", VECTORS["earlier"], ids=lambda case: case["why"])
def test_what_an_earlier_release_put_in_the_log_is_read(case):
    command: Any = decode_command(bytes.fromhex(case["encoded"]))
    assert (command.__struct_config__.tag, command.level) == (case["type"], case["level"])
