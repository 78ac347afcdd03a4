"""Every S3 key maps to one valid dfs key, and back to the same S3 key."""

from itertools import product

import pytest

from dfs_core.client.filename_key_mapping import FOLDER_PART
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.key_mapping import can_be_bucket, check_new_bucket, dfs_key, dfs_prefix, new_key, object_key
from dfs_core.model.ids import check_key


def test_ordinary_keys_are_unchanged_and_one_that_ends_with_a_slash_is_a_folder():
    assert dfs_key("photos", "2024/a b.jpg") == "photos/2024/a b.jpg"
    assert object_key("photos/2024/a b.jpg") == "2024/a b.jpg"
    assert dfs_key("photos", "2024/") == f"photos/2024/{FOLDER_PART}"


def test_every_s3_key_maps_to_one_key_and_back():
    seen: dict[str, str] = {}
    for length in range(1, 6):
        for parts in product(("a", "/", ".", "‛", "‛folder"), repeat=length):
            key = "".join(parts)
            stored = check_key(dfs_key("b", key))
            assert object_key(stored) == key
            assert seen.setdefault(stored, key) == key
            for end in range(len(key) + 1):
                assert stored.startswith("b/" + dfs_prefix(key[:end])) or key[:end].endswith("‛folder")


def test_a_new_key_that_is_too_long_is_refused():
    new_key("b", "k" * 1024)
    for key in ("k" * 1025, "/" * 1024, "a\0b"):
        with pytest.raises(S3Error):
            new_key("b", key)


@pytest.mark.parametrize("name", ["ab", "Photos", "a..b", "a.-b", "-ab", "192.168.0.1", "a" * 64, "a_b", "‛uploads"])
def test_a_new_bucket_needs_a_name_that_all_clients_accept(name):
    check_new_bucket("photos.2024-a")
    with pytest.raises(S3Error):
        check_new_bucket(name)


@pytest.mark.parametrize("name", ["", ".", "..", "a/b", "‛uploads", "a\0", "a\udcff"])
def test_a_bucket_is_a_visible_top_level_folder(name):
    assert can_be_bucket("My Photos") and not can_be_bucket(name)
