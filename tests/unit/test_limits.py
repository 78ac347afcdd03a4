from dfs_core import limits


def test_defaults_lie_between_minimum_and_maximum():
    found = vars(limits)
    for name, value in found.items():
        for suffix in ("_MIN", "_DEFAULT"):
            if name.endswith(suffix):
                assert value <= found.get(name.removesuffix(suffix) + "_MAX", value), name
        if name.endswith("_DEFAULT"):
            assert found.get(name.removesuffix("_DEFAULT") + "_MIN", value) <= value, name


def test_the_largest_sealed_chunk_fits_all_other_limits():
    assert limits.SEALED_BYTES_MAX == limits.CHUNK_BYTES_MAX + limits.SEAL_OVERHEAD_BYTES
    assert limits.SEALED_BYTES_MAX <= limits.UPLOAD_WINDOW_BYTES <= limits.UPLOADS_WINDOW_BYTES
    assert limits.CHUNK_BYTES_MAX <= limits.DOWNLOAD_WINDOW_BYTES <= limits.DOWNLOADS_WINDOW_BYTES


def test_a_page_of_references_fits_its_message_and_its_entry():
    addresses_bytes = 32 * limits.PAGE_CHUNKS_MAX
    assert addresses_bytes + limits.PAGE_SEALED_BYTES_MAX < limits.ENTRY_BYTES_MAX
    assert 32 * limits.ASK_CHUNKS_MAX < limits.MESSAGE_BYTES_MAX


def test_an_upload_without_a_majority_fails_within_ten_seconds():
    assert limits.COMMIT_TIMEOUT_S < 10
