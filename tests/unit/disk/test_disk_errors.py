"""Disk errors are translated into dfs errors with advice."""

import errno
import os

import pytest

from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.errors import StoreError, StoreFull


@pytest.mark.parametrize(
    ("number", "kind", "hint"),
    [
        (errno.ENOSPC, StoreFull, "free up space"),
        (errno.EDQUOT, StoreFull, "quota"),
        (errno.EROFS, StoreError, "read-only"),
        (errno.EIO, StoreError, "disk is failing"),
        (errno.EACCES, StoreError, "user who runs the node"),
        (errno.ENOENT, StoreError, "mounted"),
        (errno.ELOOP, StoreError, "check the disk"),
    ],
)
def test_an_os_error_becomes_a_store_error_with_advice(number, kind, hint):
    with pytest.raises(StoreError, match=hint) as raised, translate_os_errors("/data/x"):
        raise OSError(number, os.strerror(number))
    assert type(raised.value) is kind
    assert "/data/x" in str(raised.value)
    assert isinstance(raised.value.__cause__, OSError)


def test_dfs_errors_and_programming_errors_are_unchanged():
    for error in (StoreError("x"), ValueError("y")):
        with pytest.raises(type(error)) as raised, translate_os_errors("/data"):
            raise error
        assert raised.value is error
