"""The record of an operator: valid ones are read, everything else is refused."""

import pytest

from dfs_core.encoding.operator_file_format import OperatorRecord, decode_operator, encode_operator
from dfs_core.encoding.peer_messages import MemberRecord, MembersKnown
from dfs_core.errors import ConfigError

MEMBER = MemberRecord(b"n" * 32, b"cert", "full", "", 1, "joined", ["10.0.0.1:7420"])
RECORD = OperatorRecord(b"c" * 16, MembersKnown(7, 3, [MEMBER]), ["10.0.0.1:7420"])


def test_an_operator_record_round_trips():
    assert decode_operator(encode_operator(RECORD)) == RECORD


@pytest.mark.parametrize("damaged", [b"", b"dfsO2\n", encode_operator(RECORD)[:-1], b"dfsO1\n\xc1"])
def test_a_damaged_or_newer_operator_record_is_refused(damaged):
    with pytest.raises(ConfigError):
        decode_operator(damaged)
