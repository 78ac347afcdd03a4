"""A path is absent only if the file system says so."""

import errno
import os
from unittest.mock import Mock

import pytest

from dfs_core.disk import presence

CHECKS = (presence.exists, presence.lexists, presence.is_dir, presence.is_file)


def test_each_kind_of_path_is_recognised(tmp_path):
    (tmp_path / "file").touch()
    (tmp_path / "dangling").symlink_to("missing")
    (tmp_path / "loop").symlink_to("loop")
    expected = {
        "": [True, True, True, False],
        "file": [True, True, False, True],
        **dict.fromkeys(("dangling", "loop"), [False, True, False, False]),  # noqa: RUF024
        **dict.fromkeys(("missing", "file/below", "no\0name"), [False] * 4),
    }
    assert {name: [check(tmp_path / name) for check in CHECKS] for name in expected} == expected


@pytest.mark.parametrize("code", [errno.EIO, errno.EACCES, errno.EBADMSG, errno.ESTALE])
@pytest.mark.parametrize("check", CHECKS)
def test_an_error_is_raised(tmp_path, monkeypatch, check, code):
    with monkeypatch.context() as patched, pytest.raises(OSError, match=os.strerror(code)):
        patched.setattr(os, "stat", Mock(side_effect=OSError(code, os.strerror(code))))
        check(tmp_path)
