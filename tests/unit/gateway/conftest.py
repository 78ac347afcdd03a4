"""Fixtures: an S3 gateway backed by an in-memory client, and functions that send requests to it."""

import json
from types import SimpleNamespace

import pytest
from multidict import CIMultiDict

from dfs_core.gateway.s3.server import S3Gateway
from tests.support.kept_versions import KeptVersions
from tests.support.rights_model import signed
from tests.unit.server.conftest import client, node
from tests.world import own_world, world, world_of_file

__all__ = ("client", "node", "own_world", "world", "world_of_file")  # a real node, and its client


GUEST = {"AWS": "arn:aws:iam::123456789012:user/guest"}


def policy(*statements):
    """The statements, which are about all objects of the bucket `box` unless they say otherwise."""
    usual = {"Effect": "Allow", "Principal": GUEST, "Action": "s3:GetObject", "Resource": "arn:aws:s3:::box/*"}
    return json.dumps({"Version": "2012-10-17", "Statement": [{**usual, **each} for each in statements]}).encode()


class Content:
    """A body that arrives in pieces of `step` bytes."""

    def __init__(self, data: bytes, step: int = 1 << 20) -> None:
        self._left, self._step = data, step

    async def readany(self) -> bytes:
        piece, self._left = self._left[: self._step], self._left[self._step :]
        return piece

    def is_eof(self) -> bool:
        return True


@pytest.fixture
def store():
    return KeptVersions()


@pytest.fixture
def answer(store):
    """Return a function that sends a request and returns the response.

    `by` is the access key id, or "" for an anonymous request. `remote` is the client's IP address.
    """
    endpoint = S3Gateway(store, ["s3.example"])

    async def asked(method, target, body=b"", *, by="owner", host="localhost", **more):
        usual = {"remote": "127.0.0.1", "secure": False, "content": Content(body)}
        about = {name: more.pop(name, value) for name, value in usual.items()}
        headers = {"host": host, **{name.replace("_", "-"): text for name, text in more.items()}}
        about["headers"] = CIMultiDict(signed(method, target, body, headers, by))
        about["protocol"] = SimpleNamespace(force_close=lambda: None)
        return await endpoint.handle(SimpleNamespace(method=method, path=target, raw_path=target, **about))

    return asked


@pytest.fixture
def ask(answer):
    """Like `answer`, but the function returns only the HTTP status."""

    async def asked(*request, **more):
        return (await answer(*request, **more)).status

    return asked
