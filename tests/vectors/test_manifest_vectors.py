"""manifest.json: heads and pages as they are before they are sealed."""

import json
from pathlib import Path

import pytest

from dfs_core.errors import InvalidInput
from dfs_core.model.content import manifest

VECTORS = json.loads(Path(__file__).with_name("manifest.json").read_text())


@pytest.mark.parametrize("case", VECTORS["heads"], ids=lambda case: f"{case['size']} bytes")
def test_a_head_is_encoded_and_decoded_as_recorded(case):
    inline = None if case["inline"] is None else bytes.fromhex(case["inline"])
    attributes = manifest.attributes_of(case.get("attributes", {}))
    parts = tuple(manifest.Part(*part) for part in case.get("parts", ()))
    head = manifest.Head(
        case["chunk_bytes"], case["size"], bytes.fromhex(case["content_hash"]), inline, attributes, parts
    )
    assert manifest.encode_head(head).hex() == case["encoded"]
    assert manifest.decode_head(bytes.fromhex(case["encoded"])) == head


@pytest.mark.parametrize("case", VECTORS["pages"], ids=lambda case: f"{len(case['refs'])} chunks")
def test_a_page_is_encoded_and_decoded_as_recorded(case):
    refs = (
        manifest.ChunkRef(bytes.fromhex(ref["address"]), bytes.fromhex(ref["secret"]), ref["length"])
        for ref in case["refs"]
    )
    page = manifest.Page(case["epoch"], tuple(refs))
    assert manifest.encode_page(page).hex() == case["encoded"]
    assert manifest.decode_page(bytes.fromhex(case["encoded"]), page.addresses) == page


@pytest.mark.parametrize("case", VECTORS["compressed_pages"], ids=lambda case: f"{len(case['refs'])} chunks")
def test_a_page_with_frames_and_bases_is_encoded_and_decoded_as_recorded(case):
    def ref_of(ref, *rest):
        address, secret = bytes.fromhex(ref["address"]), bytes.fromhex(ref["secret"])
        return manifest.ChunkRef(address, secret, ref["length"], ref["frame_length"], *rest)

    bases = dict(enumerate(map(ref_of, case["bases"]), 1))
    refs = [
        ref_of(ref, bytes.fromhex(ref["fingerprint"]), tuple(map(bases.get, ref["bases"])), ref["delta_cost"])
        for ref in case["refs"]
    ]
    page = manifest.Page(case["epoch"], tuple(refs))
    assert manifest.encode_page(page).hex() == case["encoded"]
    assert [address.hex() for address in page.addresses] == [ref["address"] for ref in case["refs"] + case["bases"]]
    decoded = manifest.decode_page(bytes.fromhex(case["encoded"]), page.addresses)
    assert decoded == page
    assert [ref.fingerprint.hex() for ref in decoded.refs] == [ref["fingerprint"] for ref in case["refs"]]


@pytest.mark.parametrize("case", VECTORS["refused_heads"], ids=lambda case: case["why"])
def test_a_recorded_bad_head_is_refused(case):
    with pytest.raises(InvalidInput):
        manifest.decode_head(bytes.fromhex(case["encoded"]))


@pytest.mark.parametrize("case", VECTORS["refused_pages"], ids=lambda case: case["why"])
def test_a_recorded_bad_page_is_refused(case):
    with pytest.raises(InvalidInput):
        manifest.decode_page(bytes.fromhex(case["encoded"]), [bytes.fromhex(address) for address in case["addresses"]])
