"""crypto.md and format.md against the code: their statements have tests, and they print all markers and contexts."""

import re
from pathlib import Path

from dfs_core.autolock import encrypted_file
from dfs_core.crypto import identity, invitation, recovery, seal, secrets, signed_node_names
from dfs_core.model.content import manifest

ROOT = Path(__file__).parents[2]
PAGES = (ROOT / "docs/internals/crypto.md", ROOT / "docs/internals/format.md")
TEXT = " ".join(word for page in PAGES for word in page.read_text(encoding="utf-8").split())


CHECKED = {  # section of either page → the tests of what it states
    "The stored format of dfs": ("test_a_newer_format_is_named_in_the_error",),
    "The recovery sheet": ("test_the_authority_of_the_latest_epoch_counts_and_that_of_the_own_catalog_most",),
    "Autolock": ("test_the_raw_image_of_a_disk_reveals_marks_only_without_autolock",),
    "Equal chunks": ("test_equal_chunks_seal_equally_inside_one_cluster_and_epoch_and_nowhere_else",),
    "Sizes": (
        "test_there_are_at_most_193_padded_sizes",
        "test_padding_is_padme_above_a_floor_and_costs_less_than_a_sixteenth",
    ),
    "Compression": (
        "test_incompressible_content_has_the_same_addresses_with_and_without_compression",
        "test_deleted_text_stays_in_a_base_until_the_file_is_stored_without_deltas",
        "test_nothing_of_the_old_secret_is_reused_after_a_rotation",
    ),
    "2 Secrets": (
        "test_two_frames_of_one_content_have_two_secrets_and_one_fingerprint",
        "test_secrets_are_derived_as_recorded",
        "seal.json",
        "test_one_secret_seals_one_byte_string",
        "test_sealing_two_texts_as_the_same_part_uses_two_secrets",
        "test_a_secret_is_never_overwritten",
        "test_a_secret_that_others_can_access_is_refused_with_the_chmod_command",
        "test_listed_full_nodes_exchange_secrets",
        "test_a_missing_epoch_is_named_in_the_error",
        "test_a_content_token_is_found_under_the_epoch_of_its_upload",
        "test_no_repr_and_no_error_shows_a_secret",
        "test_sealed_bytes_and_errors_contain_neither_plain_text_nor_secrets",
        "test_no_repr_shows_the_private_key",
        "test_no_repr_shows_the_secret",
        "test_reprs_show_neither_content_nor_secrets",
    ),
    "Sealed chunk": (
        "test_padding_is_padme_above_a_floor_and_costs_less_than_a_sixteenth",
        "chunking.json",
        "test_a_chunk_is_sealed_as_the_format_says",
        "seal.json",
        "test_a_chunk_opens_with_its_own_secret_epoch_cluster_and_length_only",
        "test_a_flipped_bit_anywhere_is_noticed",
    ),
    "Compressed chunk": (
        "compression.json",
        "test_a_damaged_frame_is_refused_in_little_memory",
        "test_many_saves_make_no_chain_and_get_a_new_base_in_time",
    ),
    "Sealed part": (
        "test_a_part_opens_for_its_own_cluster_key_version_and_place_only",
        "test_a_root_opens_for_its_own_cluster_number_and_epochs_secret_only",
        "test_a_flipped_bit_anywhere_is_noticed",
    ),
    "Log entry for a witness": ("test_entries_sealed_for_a_witness_hide_file_names_and_round_trip",),
    "Page": ("test_a_mangled_page_is_refused_unless_it_is_the_one_encoding_of_another_page",),
    "The fields of a root": ("test_a_root_of_a_newer_format_asks_for_an_upgrade",),
    "Parity chunks": ("test_any_lost_chunk_is_reconstructed",),
    "From the pages to the file": ("test_a_wrong_hash_harms_only_the_file_that_was_made_with_it",),
    "Head": (
        "test_a_head_has_one_encoding",
        "test_a_page_has_one_encoding",
        "manifest.json",
        "test_pages_must_fit_their_head",
    ),
    "Secrets document": ("test_a_flipped_bit_anywhere_is_noticed",),
    "Recovery sheet": (
        "test_the_qr_code_contains_the_sheet",
        "test_the_qr_code_on_a_terminal_contains_the_sheet",
        "test_any_single_wrong_letter_is_detected",
    ),
    "Snapshot pointer": (
        "test_a_flipped_bit_anywhere_is_noticed",
        "test_only_whole_pointers_that_a_listed_full_node_signed_are_kept",
    ),
    "Certificate and NodeId": (
        "test_one_key_has_one_certificate",
        "identity.json",
        "test_two_members_complete_the_handshake_and_know_each_other",
        "test_a_certificate_signed_by_somebody_else_or_of_another_kind_is_refused",
        "test_an_expired_certificate_still_names_its_node",
    ),
    "Signatures": (
        "test_a_signature_holds_for_its_key_purpose_and_message_only",
        "test_a_strange_name_is_cleaned_and_strangers_cannot_fill_the_memory",
        "test_a_proof_fits_its_invitation_inviter_certificate_and_role_only",
    ),
    "Invitation line": (
        "test_the_line_needs_no_quoting_in_a_shell_and_is_one_word",
        "test_any_single_mistyped_character_is_detected",
    ),
    "Login token of the drive": ("test_a_link_only_signs_in_and_a_cookie_does_not",),
    "Certificate authority of a gateway": (
        "test_a_stolen_key_cannot_vouch_for_another_host",
        "test_the_certificate_is_renewed_under_the_same_authority",
    ),
    "Key slots": ("test_a_missing_key_is_not_taken_for_damage", "test_a_passphrase_opens_in_any_unicode_form"),
    "Encrypted file": ("test_changed_or_exchanged_blocks_and_another_key_are_refused",),
    "Encrypted database": (
        "test_entries_after_damage_in_the_wal_are_salvaged",
        "test_a_snapshot_travels_as_an_ordinary_database_and_is_never_on_the_disk_as_one",
    ),
}


def test_each_statement_of_the_document_has_its_tests():
    sources = [path.read_text() for path in (ROOT / "tests").rglob("test_*.py")]
    defined = {name for source in sources for name in re.findall(r"def (test_\w+)", source)}
    defined |= {path.name for path in (ROOT / "tests" / "vectors").glob("*.json")}
    for section, tests in CHECKED.items():
        assert f"# {section} " in TEXT, f"there is no section {section!r}"
        assert set(tests) <= defined, section


def test_the_document_prints_the_markers_contexts_and_purposes_of_the_code():
    markers = (
        seal.CHUNK_MARKER,
        seal.PART_MARKER,
        recovery.ROOT_MARKER,
        recovery.POINTER_MARKER,
        manifest.MARKER,
        manifest.MARKER_2,
        manifest.MARKER_3,
        secrets.MARKER,
        identity.RECORD_MARKER,
        signed_node_names.MARKER,
        encrypted_file.PREFIX,
    )
    for marker in markers:
        assert marker.decode() in TEXT
    written = {
        text
        for module in (secrets, identity, invitation, signed_node_names, recovery)
        for text in vars(module).values()
        if isinstance(text, str) and text.startswith("dfs v1 ")
    }
    assert len(written) == 13
    assert not {text for text in written if text not in TEXT}
