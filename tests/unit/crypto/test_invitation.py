"""Invitations: one line that survives being pasted, and a proof that fits one invitation only."""

import base64
import re
import shlex

import pytest
from blake3 import blake3
from hypothesis import given
from hypothesis import strategies as st

from dfs_core.crypto.identity import Identity
from dfs_core.crypto.invitation import Invitation, redeem_proof, secret_hash, verify_redeem_proof
from dfs_core.errors import InvalidInput
from dfs_core.limits import ADDRESSES_MAX
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import ROLES

ANNA, BERT = Identity.from_seed(b"a" * 32), Identity.from_seed(b"b" * 32)
INVITATION = Invitation(("192.168.1.4:3000", "nas.local:7000"), ANNA.node_id, "full", b"0123456789abcdef")
LINE = INVITATION.to_line()


def line_of(body: bytes) -> str:
    check = blake3(body).digest(length=4)
    return "dfs1-" + base64.b32encode(body + check).decode().rstrip("=").lower()


BODY = bytes([1, 0]) + ANNA.node_id.digest + b"0123456789abcdef" + b"\x01\x03a:1"


@given(
    st.lists(st.integers(1, 65535).map("10.0.0.1:{}".format), max_size=ADDRESSES_MAX, unique=True),
    st.binary(min_size=32, max_size=32),
    st.sampled_from(ROLES),
    st.binary(min_size=16, max_size=16),
)
def test_an_invitation_round_trips_as_a_line(addresses, inviter, role, secret):
    made = Invitation(tuple(addresses), NodeId(inviter), role, secret)
    assert Invitation.parse(made.to_line()) == made


def test_the_line_needs_no_quoting_in_a_shell_and_is_one_word():
    assert re.fullmatch(r"dfs1-[a-z2-7]+", LINE)
    assert shlex.quote(LINE) == LINE


def test_capitals_and_space_are_ignored():
    assert Invitation.parse(f"  {LINE.upper()}\n") == INVITATION
    assert Invitation.parse(f"{LINE[:76]}\r\n{LINE[76:]}") == INVITATION, "mail programs break lines"


def test_any_single_mistyped_character_is_detected():
    for place in range(len(LINE)):
        for letter in "a7-0 ":
            typed = LINE[:place] + letter + LINE[place + 1 :]
            if typed == LINE or typed.strip() == LINE:
                continue
            with pytest.raises(InvalidInput, match="invitation"):
                Invitation.parse(typed)


def test_a_truncated_or_extended_line_is_refused():
    for size in range(len(LINE)):
        with pytest.raises(InvalidInput, match="invitation"):
            Invitation.parse(LINE[:size])
    for more in ("a", "aa", "=", "aaaaaaaa", LINE):
        with pytest.raises(InvalidInput, match="invitation"):
            Invitation.parse(LINE + more)


@pytest.mark.parametrize(
    ("line", "says"),
    [
        ("", "starts with 'dfs1-'"),
        ("hello", "starts with 'dfs1-'"),
        ("dfs1-", "typing mistake or is cut short"),
        ("dfs1-0189", "an invalid character"),
        ("dfs1-ä", "an invalid character"),
        ("dfs1-" + "a" * 5000, "too long"),
        (line_of(b"\x02" + BODY[1:]), "written by a newer dfs"),
        (line_of(b"\x01\x09" + BODY[2:]), "unknown role"),
        (line_of(BODY + b"\0"), "extra bytes"),
        (line_of(BODY[:-1]), "truncated"),
        (line_of(BODY[:-4] + b"\x03a 1"), "not an address"),
        (line_of(BODY[:-4] + b"\x03\xff:1"), "plain ASCII"),
        (line_of(BODY[:20]), "typing mistake or is cut short"),
    ],
)
def test_the_error_says_what_is_wrong_with_a_line(line, says):
    with pytest.raises(InvalidInput, match=says):
        Invitation.parse(line)


@given(st.text(max_size=200))
def test_arbitrary_text_is_refused(text):
    for line in (text, "dfs1-" + text):
        with pytest.raises(InvalidInput):
            Invitation.parse(line)


@given(st.binary(max_size=120))
def test_arbitrary_bytes_with_a_valid_check_value_have_one_encoding_or_are_refused(body):
    try:
        made = Invitation.parse(line_of(b"\x01" + body))
    except InvalidInput:
        return
    assert made.to_line() == line_of(b"\x01" + body)


def test_an_invitation_without_a_secret_is_refused():
    with pytest.raises(InvalidInput, match="16 bytes"):
        Invitation(("a:1",), ANNA.node_id, "full", bytes(15))
    with pytest.raises(InvalidInput, match="not 'king'"):
        Invitation(("a:1",), ANNA.node_id, "king", bytes(16))


def test_no_repr_shows_the_secret():
    for shown in (repr(INVITATION), str(INVITATION), f"{INVITATION}", repr([INVITATION])):
        assert "0123456789" not in shown
        assert INVITATION.secret.hex()[:8] not in shown
        assert LINE not in shown


def test_a_proof_fits_its_invitation_inviter_certificate_and_role_only():
    proof = redeem_proof(BERT, secret_hash=INVITATION.secret_hash, inviter=ANNA.node_id, role="vault")
    good = {
        "proof": proof,
        "certificate": BERT.certificate,
        "secret_hash": INVITATION.secret_hash,
        "inviter": ANNA.node_id,
        "role": "vault",
    }
    for change in (
        {"proof": proof[:-1] + bytes([proof[-1] ^ 1])},
        {"proof": b""},
        {"certificate": ANNA.certificate},
        {"certificate": BERT.certificate[:-1]},
        {"secret_hash": secret_hash(bytes(16))},
        {"inviter": BERT.node_id},
        {"role": "full"},
    ):
        with pytest.raises(InvalidInput):
            verify_redeem_proof(**{**good, **change})
