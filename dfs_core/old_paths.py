"""The old paths of moved modules, which programs written for an earlier release may import.

The import hook in `dfs_core/__init__.py` loads this module only after Python has failed to find a module of dfs.
"""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType

# Old path -> new path of each moved module.
_MOVED = {
    "dfs_core.advice": "dfs_core.problems.advice",
    "dfs_core.catalog.settings": "dfs_core.model.settings",
    "dfs_core.certificate_authority": "dfs_core.tls.certificate_authority",
    "dfs_core.cli.mount_report": "dfs_core.doctor.mount_report",
    "dfs_core.client.administration": "dfs_core.client.api.administration",
    "dfs_core.client.atomic_file_swap": "dfs_core.client.local_files.atomic_file_swap",
    "dfs_core.client.batch": "dfs_core.client.transfers.batch",
    "dfs_core.client.blocking_client": "dfs_core.client.api.blocking_client",
    "dfs_core.client.change_preview_text": "dfs_core.client.texts.change_preview_text",
    "dfs_core.client.client": "dfs_core.client.api.client",
    "dfs_core.client.confined_disk": "dfs_core.client.local_files.confined_disk",
    "dfs_core.client.conflict_names": "dfs_core.client.local_files.conflict_names",
    "dfs_core.client.connecting": "dfs_core.client.connections.connection",
    "dfs_core.client.connection": "dfs_core.client.connections.connection",
    "dfs_core.client.database_sources": "dfs_core.client.units.sqlite.sources",
    "dfs_core.client.delta_download": "dfs_core.client.transfers.delta_download",
    "dfs_core.client.delta_upload": "dfs_core.client.transfers.delta_upload",
    "dfs_core.client.download": "dfs_core.client.transfers.download",
    "dfs_core.client.download_destination": "dfs_core.client.local_files.download_destination",
    "dfs_core.client.excludes": "dfs_core.client.exclusions.excludes",
    "dfs_core.client.excluding": "dfs_core.client.exclusions.excludes",
    "dfs_core.client.folders.folder_transfer": "dfs_core.client.operations.folder_transfer",
    "dfs_core.client.folders.replace": "dfs_core.client.folders.execute.conflict_copies",
    "dfs_core.client.folders.restore": "dfs_core.client.operations.restore",
    "dfs_core.client.folders.sync_pass_state": "dfs_core.client.folders.sync_reports",
    "dfs_core.client.gateway_sync_registration": "dfs_core.client.api.gateway_sync_registration",
    "dfs_core.client.gitignore_pattern": "dfs_core.client.exclusions.gitignore_pattern",
    "dfs_core.client.ignore_file_syntax": "dfs_core.client.exclusions.ignore_file_syntax",
    "dfs_core.client.ineffective_patterns": "dfs_core.client.exclusions.ineffective_patterns",
    "dfs_core.client.job_progress": "dfs_core.client.progress.job_progress",
    "dfs_core.client.job_reporter": "dfs_core.client.progress.job_reporter",
    "dfs_core.client.jobs": "dfs_core.client.progress.jobs",
    "dfs_core.client.kept_copies": "dfs_core.client.exclusions.kept_copies",
    "dfs_core.client.local_attributes": "dfs_core.client.local_files.local_attributes",
    "dfs_core.client.missing_space": "dfs_core.client.texts.missing_space",
    "dfs_core.client.moments": "dfs_core.client.texts.timespec",
    "dfs_core.client.names": "dfs_core.client.filename_key_mapping",
    "dfs_core.client.open_files": "dfs_core.client.local_files.open_files",
    "dfs_core.client.operator_connection": "dfs_core.client.connections.operator_connection",
    "dfs_core.client.paged_listing": "dfs_core.client.connections.paged_listing",
    "dfs_core.client.place": "dfs_core.client.local_files.download_destination",
    "dfs_core.client.practice_cluster": "dfs_core.client.texts.practice_cluster",
    "dfs_core.client.read_confirmation": "dfs_core.client.connections.read_confirmation",
    "dfs_core.client.read_scope": "dfs_core.client.connections.read_scope",
    "dfs_core.client.rename_text": "dfs_core.client.texts.rename_text",
    "dfs_core.client.retrieving": "dfs_core.client.transfers.download",
    "dfs_core.client.space_text": "dfs_core.client.texts.space_text",
    "dfs_core.client.sqlite_files": "dfs_core.client.local_files.sqlite_files",
    "dfs_core.client.sqlite_journals": "dfs_core.client.units.sqlite.journals",
    "dfs_core.client.sqlite_snapshot": "dfs_core.client.units.sqlite.snapshot",
    "dfs_core.client.stored_database": "dfs_core.client.units.sqlite.stored_journals",
    "dfs_core.client.storing": "dfs_core.client.upload",
    "dfs_core.client.symlink_following": "dfs_core.client.local_files.symlink_following",
    "dfs_core.client.sync": "dfs_core.client.api.blocking_client",
    "dfs_core.client.timespec": "dfs_core.client.texts.timespec",
    "dfs_core.client.trash_fallback": "dfs_core.client.api.trash_fallback",
    "dfs_core.client.unfinished_move_text": "dfs_core.client.texts.unfinished_move_text",
    "dfs_core.client.upload_journal": "dfs_core.client.transfers.upload_journal",
    "dfs_core.client.version_history": "dfs_core.client.api.version_history",
    "dfs_core.client.writing": "dfs_core.client.local_writer",
    "dfs_core.directory_state": "dfs_core.machine.directory_state",
    "dfs_core.disk_advice": "dfs_core.problems.disk_advice",
    "dfs_core.encoding.message": "dfs_core.encoding.message_base",
    "dfs_core.encoding.upkeep_messages": "dfs_core.encoding.admin_messages",
    "dfs_core.exit_code_meanings": "dfs_core.problems.exit_code_meanings",
    "dfs_core.gateway.acls": "dfs_core.gateway.s3.acls",
    "dfs_core.gateway.authorization": "dfs_core.gateway.s3.authorization",
    "dfs_core.gateway.body": "dfs_core.gateway.s3.body",
    "dfs_core.gateway.bucket_stubs": "dfs_core.gateway.s3.bucket_stubs",
    "dfs_core.gateway.buckets": "dfs_core.gateway.s3.buckets",
    "dfs_core.gateway.certificate_choice": "dfs_core.gateway.http.certificate_choice",
    "dfs_core.gateway.certificate_expiry": "dfs_core.gateway.http.certificate_expiry",
    "dfs_core.gateway.certificates": "dfs_core.gateway.http.certificates",
    "dfs_core.gateway.checksums": "dfs_core.gateway.s3.checksums",
    "dfs_core.gateway.client_url": "dfs_core.gateway.http.client_url",
    "dfs_core.gateway.cors": "dfs_core.gateway.s3.cors",
    "dfs_core.gateway.delete_version": "dfs_core.gateway.s3.delete_version",
    "dfs_core.gateway.dispatch": "dfs_core.gateway.s3.dispatch",
    "dfs_core.gateway.download_streaming": "dfs_core.gateway.s3.download_streaming",
    "dfs_core.gateway.endpoint": "dfs_core.gateway.http.endpoint",
    "dfs_core.gateway.errors": "dfs_core.gateway.s3.errors",
    "dfs_core.gateway.floating_socket": "dfs_core.gateway.http.floating_socket",
    "dfs_core.gateway.http_sender": "dfs_core.gateway.s3.http_sender",
    "dfs_core.gateway.idle_connections": "dfs_core.gateway.http.idle_connections",
    "dfs_core.gateway.key_mapping": "dfs_core.gateway.s3.key_mapping",
    "dfs_core.gateway.key_policy": "dfs_core.gateway.s3.key_policy",
    "dfs_core.gateway.lifecycle": "dfs_core.gateway.s3.lifecycle",
    "dfs_core.gateway.lifecycle_config": "dfs_core.gateway.s3.lifecycle_config",
    "dfs_core.gateway.listener": "dfs_core.gateway.http.listener",
    "dfs_core.gateway.listing": "dfs_core.gateway.s3.listing",
    "dfs_core.gateway.metadata": "dfs_core.gateway.s3.metadata",
    "dfs_core.gateway.minio_rules": "dfs_core.gateway.s3.minio_rules",
    "dfs_core.gateway.multipart": "dfs_core.gateway.s3.multipart",
    "dfs_core.gateway.multipart_hashes": "dfs_core.gateway.s3.multipart_hashes",
    "dfs_core.gateway.notifications": "dfs_core.gateway.s3.notifications",
    "dfs_core.gateway.null_markers": "dfs_core.gateway.s3.null_markers",
    "dfs_core.gateway.object_lock": "dfs_core.gateway.s3.object_lock",
    "dfs_core.gateway.objects": "dfs_core.gateway.s3.objects",
    "dfs_core.gateway.operation_table": "dfs_core.gateway.s3.operation_table",
    "dfs_core.gateway.own_cluster": "dfs_core.gateway.s3.own_cluster",
    "dfs_core.gateway.plain_http": "dfs_core.gateway.http.plain_http",
    "dfs_core.gateway.policy": "dfs_core.gateway.s3.policy",
    "dfs_core.gateway.post_object": "dfs_core.gateway.s3.post_object",
    "dfs_core.gateway.public_access": "dfs_core.gateway.s3.public_access",
    "dfs_core.gateway.quotas": "dfs_core.gateway.s3.quotas",
    "dfs_core.gateway.request": "dfs_core.gateway.s3.request",
    "dfs_core.gateway.request_object_scope": "dfs_core.gateway.s3.request_object_scope",
    "dfs_core.gateway.s3_xml": "dfs_core.gateway.s3.s3_xml",
    "dfs_core.gateway.server": "dfs_core.gateway.s3.server",
    "dfs_core.gateway.settings_summary": "dfs_core.gateway.s3.settings_summary",
    "dfs_core.gateway.shared_address": "dfs_core.gateway.http.shared_address",
    "dfs_core.gateway.signing": "dfs_core.gateway.s3.signing",
    "dfs_core.gateway.socket_reader": "dfs_core.gateway.http.socket_reader",
    "dfs_core.gateway.spool": "dfs_core.gateway.s3.spool",
    "dfs_core.gateway.stale_reads": "dfs_core.gateway.s3.stale_reads",
    "dfs_core.gateway.standing_grants": "dfs_core.gateway.s3.standing_grants",
    "dfs_core.gateway.tags": "dfs_core.gateway.s3.tags",
    "dfs_core.gateway.tls_by_address": "dfs_core.gateway.http.tls_by_address",
    "dfs_core.gateway.transfer_buffers": "dfs_core.gateway.http.transfer_buffers",
    "dfs_core.gateway.upload_retry_buffer": "dfs_core.gateway.s3.upload_retry_buffer",
    "dfs_core.macos_privacy": "dfs_core.problems.macos_privacy",
    "dfs_core.model.address_prefixes": "dfs_core.model.audit.address_prefixes",
    "dfs_core.model.block_matching": "dfs_core.model.content.block_matching",
    "dfs_core.model.capacity": "dfs_core.model.copies.capacity",
    "dfs_core.model.chunking": "dfs_core.model.content.chunking",
    "dfs_core.model.compression": "dfs_core.model.content.compression",
    "dfs_core.model.copy_shortage": "dfs_core.model.copies.copy_shortage",
    "dfs_core.model.count_basis": "dfs_core.model.audit.count_basis",
    "dfs_core.model.disk_placement": "dfs_core.model.copies.disk_placement",
    "dfs_core.model.expected_summary": "dfs_core.model.audit.expected_summary",
    "dfs_core.model.file_history": "dfs_core.model.history.file_history",
    "dfs_core.model.file_version": "dfs_core.model.history.file_version",
    "dfs_core.model.health": "dfs_core.model.audit.health",
    "dfs_core.model.health_finding": "dfs_core.model.audit.health_finding",
    "dfs_core.model.incarnation": "dfs_core.model.members.incarnation",
    "dfs_core.model.layout": "dfs_core.model.copies.layout",
    "dfs_core.model.layout_preview": "dfs_core.model.copies.layout_preview",
    "dfs_core.model.liveness": "dfs_core.model.members.liveness",
    "dfs_core.model.locked_findings": "dfs_core.model.audit.locked_findings",
    "dfs_core.model.machine_zones": "dfs_core.model.members.machine_zones",
    "dfs_core.model.manifest": "dfs_core.model.content.manifest",
    "dfs_core.model.member": "dfs_core.model.members.member",
    "dfs_core.model.node_names": "dfs_core.model.members.node_names",
    "dfs_core.model.partition_audit": "dfs_core.model.audit.partition_audit",
    "dfs_core.model.placement": "dfs_core.model.copies.placement",
    "dfs_core.model.raft": "dfs_core.model.consensus.raft",
    "dfs_core.model.raft_leader": "dfs_core.model.consensus.raft_leader",
    "dfs_core.model.raft_log": "dfs_core.model.consensus.raft_log",
    "dfs_core.model.raft_types": "dfs_core.model.consensus.raft_types",
    "dfs_core.model.raft_vote_guard": "dfs_core.model.consensus.raft_vote_guard",
    "dfs_core.model.raft_witness": "dfs_core.model.consensus.raft_witness",
    "dfs_core.model.replacement_advice": "dfs_core.model.audit.replacement_advice",
    "dfs_core.model.round_trips": "dfs_core.model.members.round_trips",
    "dfs_core.model.single_copies": "dfs_core.model.audit.single_copies",
    "dfs_core.model.surplus_copies": "dfs_core.model.audit.surplus_copies",
    "dfs_core.model.version": "dfs_core.model.history.file_version",
    "dfs_core.model.version_retention": "dfs_core.model.history.version_retention",
    "dfs_core.model.voter_choice": "dfs_core.model.members.voter_choice",
    "dfs_core.model.write_quorum": "dfs_core.model.copies.write_quorum",
    "dfs_core.name_lists": "dfs_core.problems.name_lists",
    "dfs_core.node_record": "dfs_core.machine.node_record",
    "dfs_core.places": "dfs_core.paths",
    "dfs_core.rejection_mark": "dfs_core.machine.rejection_mark",
    "dfs_core.released_texts": "dfs_core.problems.released_texts",
    "dfs_core.server.cluster_init": "dfs_core.server.creation.cluster_init",
    "dfs_core.server.cluster_join": "dfs_core.server.creation.cluster_join",
    "dfs_core.server.founding": "dfs_core.server.creation.cluster_init",
    "dfs_core.server.joining": "dfs_core.server.creation.cluster_join",
    "dfs_core.system_node": "dfs_core.machine.system_node",
    "dfs_core.util.tls_ciphers": "dfs_core.tls.tls_ciphers",
    "dfs_core.util.tls_keys": "dfs_core.tls.tls_keys",
}
# Old path -> the modules into which it was split.
_SPLIT = {
    "dfs_core.client.folders.state_db": (
        "dfs_core.client.folders.state.stat_cache",
        "dfs_core.client.folders.state.state_file",
        "dfs_core.client.folders.state.sync_base",
        "dfs_core.client.folders.state.sync_base_rows",
    ),
    "dfs_core.client.local_writer": (
        "dfs_core.client.local_files.batch_writer",
        "dfs_core.client.local_files.content_reuse",
        "dfs_core.client.local_files.file_metadata",
        "dfs_core.client.local_files.partial_files",
        "dfs_core.client.local_files.safe_renames",
        "dfs_core.client.local_files.substitute_names",
        "dfs_core.client.transfers.download_target",
    ),
    "dfs_core.client.upload": (
        "dfs_core.client.local_files.upload_sources",
        "dfs_core.client.transfers.upload",
    ),
}
# Renamed packages. Each is imported as an empty package, so that its modules are looked up in `_MOVED`. As an alias,
# it would let Python find their files, and load each module a second time under its old name.
_OLD_PACKAGES = ("dfs_tui.gateways",)


def find_spec(name: str) -> ModuleSpec | None:
    """Return the spec that imports the old path `name`, or None if there never was such a module."""
    if name in _OLD_PACKAGES:
        return ModuleSpec(name, None, is_package=True)
    if name in _MOVED or name in _SPLIT:
        return ModuleSpec(name, _OldPathLoader())  # type: ignore[arg-type]
    return None


class _OldPathLoader:
    """Makes a path in `_MOVED` an alias, and gives one in `_SPLIT` the names of its parts."""

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        name = module.__name__
        if name in _MOVED:
            sys.modules[name] = import_module(_MOVED[name])
            return
        for part in map(import_module, _SPLIT[name]):
            vars(module).update({key: value for key, value in vars(part).items() if not key.startswith("__")})
