"""The cluster secrets: derivation, the stored document, and that no repr or error reveals a secret."""

import random

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from dfs_core.crypto.secrets import EPOCHS_MAX, MARKER, ClusterSecrets
from dfs_core.errors import InvalidInput, SealBroken

OLD, NEW = bytes(range(32)), bytes(range(32, 64))
SECRETS = ClusterSecrets({1: OLD, 2: NEW}, 2)


def test_a_new_cluster_has_one_epoch_with_a_random_secret():
    made = ClusterSecrets.generate(random.Random(7).randbytes)
    assert made == ClusterSecrets.generate(random.Random(7).randbytes)
    assert (list(made.epochs), made.current) == ([1], 1)


def test_a_missing_epoch_is_named_in_the_error():
    for derive in (SECRETS.convergence, SECRETS.manifest, SECRETS.token):
        with pytest.raises(SealBroken, match="this node does not hold version 3"):
            derive(3)


@pytest.mark.parametrize(
    ("epochs", "current"),
    [
        ({}, 1),
        ({1: OLD}, 2),
        ({0: OLD}, 0),
        ({1: OLD[1:]}, 1),
        ({1: bytearray(OLD)}, 1),
        ({2**32: OLD}, 2**32),
        (dict.fromkeys(range(1, EPOCHS_MAX + 2), OLD), 1),
    ],
    ids=lambda value: str(value)[:20],
)
def test_invalid_epochs_and_secrets_are_refused(epochs, current):
    with pytest.raises(InvalidInput):
        ClusterSecrets(epochs, current)


def test_secrets_do_not_change_with_the_mapping_they_were_made_from():
    epochs = {1: OLD}
    made = ClusterSecrets(epochs, 1)
    epochs[1] = NEW
    assert made.epochs[1] == OLD
    with pytest.raises(TypeError):
        made.epochs[1] = NEW


@given(st.dictionaries(st.integers(1, 2**32 - 1), st.binary(min_size=32, max_size=32), min_size=1, max_size=5))
def test_the_document_round_trips_with_every_epoch(epochs):
    made = ClusterSecrets(epochs, max(epochs))
    assert ClusterSecrets.decode(made.encode()) == made


def test_zeros_behind_the_document_change_nothing():
    """A file with a wrong size has them. Some of these documents end with a zero of their own."""
    made = [ClusterSecrets({1: number.to_bytes(32, "big")}, 1) for number in range(600)]
    assert any(secrets.encode().endswith(b"\0") for secrets in made)
    for secrets in made:
        assert ClusterSecrets.decode(secrets.encode() + bytes(1000)) == secrets


def test_an_epoch_listed_twice_is_refused():
    body = msgspec.msgpack.encode({"current": 1, "epochs": [[1, OLD], [1, NEW]], "check": bytes(8)})
    with pytest.raises(InvalidInput):
        ClusterSecrets.decode(MARKER + body)


def test_no_repr_and_no_error_shows_a_secret():
    canary = b"canary-canary-canary-canary-cana"
    made = ClusterSecrets({1: canary}, 1)
    shown = [repr(made), str(made), f"{made}", repr([made]), repr({"secrets": made})]
    for damaged in (made.encode()[:-1], made.encode()[:20], made.encode().replace(b"check", b"chick")):
        with pytest.raises(InvalidInput) as caught:
            ClusterSecrets.decode(damaged)
        shown.append(repr(caught.value) + str(caught.value.__cause__))
    with pytest.raises(InvalidInput) as caught:
        ClusterSecrets({1: canary[1:]}, 1)
    shown.append(str(caught.value))
    assert not any("canary" in text or canary.hex()[:12] in text for text in shown)
