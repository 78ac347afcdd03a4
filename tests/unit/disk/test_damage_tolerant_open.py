"""Opening a node's file whose type or size is damaged raises an error that names it, and never blocks."""

import errno
import os

import pytest

from dfs_core.disk.damage_tolerant_open import open_file, read_small
from tests.support.odd_files import KINDS, lengthen, make_odd, without_root


@pytest.mark.parametrize("flags", [os.O_RDONLY, os.O_RDWR])
@pytest.mark.parametrize("kind", KINDS)
def test_anything_but_a_regular_file_counts_as_damaged(tmp_path, kind, flags):
    make_odd(tmp_path / "marker", kind)
    with pytest.raises(OSError, match=f"it is {kind.split()[0]}.*not a regular file.*/marker") as raised:
        open_file(tmp_path / "marker", flags)
    assert raised.value.errno == errno.EBADMSG


def test_of_a_file_with_a_wrong_size_only_the_beginning_is_read(tmp_path):
    (tmp_path / "marker").write_bytes(b"marker")
    (tmp_path / "link").symlink_to("marker")
    lengthen(tmp_path / "marker")
    assert read_small(tmp_path / "link", 8) == b"marker\0\0"


def test_the_owner_of_a_file_gets_access_again(tmp_path, monkeypatch):
    without_root(monkeypatch)
    (tmp_path / "marker").write_bytes(b"marker")
    (tmp_path / "marker").chmod(0o040)
    assert read_small(tmp_path / "marker") == b"marker"
    assert (tmp_path / "marker").stat().st_mode & 0o777 == 0o640
