"""Apply cluster commands: members, settings, feature level, access keys, secret rotation and catalog snapshots.

The proposer has already done the cryptographic checks: that a node id matches its certificate, that a joining node has
the private key, and that an invitation's secret has the given hash. The remaining rules are enforced here, in log
order: an invitation is used only once, the id of a removed member is never reused, and the last full node cannot be
removed.
"""

from __future__ import annotations

import re
from typing import Any

from dfs_core.catalog import apply_authors, head_migration
from dfs_core.catalog.access_rows import delete_access, links_of
from dfs_core.catalog.apply_context import (
    INTEGER_MAX,
    ApplyContext,
    CopiesLowered,
    MembersChanged,
    RecoveryChanged,
    SettingChanged,
    require,
    require_level,
    require_valid,
)
from dfs_core.catalog.apply_files import (
    ADDRESS_BYTES,
    PAGES_MAX,
    adopt_pages,
    check_page,
    delete_pages,
    end_version_of_key,
    is_committed,
    is_locked,
    report_unreferenced,
)
from dfs_core.catalog.apply_gc import check_gc_not_paused
from dfs_core.catalog.schema import (
    ACCESS,
    ADDED_TABLES,
    CLUSTER,
    GIVEN_SECRET,
    GRANT,
    MEMBER,
    PRESENCE,
    RECEIPT,
    SCHEMA_VERSION,
    SECRET_EPOCH,
    SETTING,
    SNAPSHOT,
    SNAPSHOT_SKIP_LIMIT,
    SPENT,
    VERSION,
)
from dfs_core.encoding.commands import (
    Admit,
    ConfirmSheet,
    DropSnapshot,
    EndVersion,
    FoundCluster,
    GrantAccess,
    GrantFolders,
    KeepSnapshot,
    Outcome,
    PlaceGroups,
    PlaceOnVaults,
    RaiseLevel,
    RecordReceipt,
    RevokeAccess,
    SecretEpoch,
    SetMember,
    SetPresence,
    SetSetting,
)
from dfs_core.encoding.peer_messages import MemberRecord
from dfs_core.errors import CatalogHalted, Refused
from dfs_core.limits import (
    ACCESS_NAME_BYTES_MAX,
    AWAY_S_MAX,
    CAPACITY_BYTES_MAX,
    CERTIFICATE_BYTES_MAX,
    COPIES_DEFAULT,
    COPIES_MAX,
    KEY_BYTES_MAX,
    SNAPSHOTS_KEPT,
    ZONE_BYTES_MAX,
)
from dfs_core.model.copies.layout import (
    FEATURE_LEVEL,
    LEVEL_ACCESS_RULES,
    LEVEL_AUTHORS,
    LEVEL_HEAD_ROWID,
    LEVEL_IMPORTED_SECRETS,
    LEVEL_INTERMITTENT_NODES,
    LEVEL_LINKS,
    LEVEL_OPERATOR_FOLDERS,
    LEVEL_PERMISSIONS,
    LEVEL_PLACEMENT_GROUPS,
    LEVEL_RECEIPTS,
    LEVEL_S3,
    LEVEL_VAULT_COPIES,
)
from dfs_core.model.ids import ClusterId, NodeId, VersionId, check_key
from dfs_core.model.members.folder_limit import FOLDERS_MAX
from dfs_core.model.members.member import LIMITED_PERMISSIONS, PERMISSIONS, ROLES, STATES, check_addresses
from dfs_core.model.s3.access_rules import RULES, RULES_BYTES_MAX
from dfs_core.model.settings import refusal
from dfs_core.model.shared_links import LINK, PER_ISSUER_MAX, is_link_id

REMOVED = "removed"

_ROLE, _STATE = MEMBER.names.index("role"), MEMBER.names.index("state")

_CERTIFICATE, _JOINED_AT = MEMBER.names.index("certificate"), MEMBER.names.index("joined_at")


def create_cluster(context: ApplyContext, command: FoundCluster) -> Outcome:
    """Create the cluster, with `command.founder` as its first member."""
    if context.rows.get(CLUSTER, 1) is not None:
        raise Refused("founded", "the cluster has already been created")
    require(len(command.cluster) == ClusterId.size, "malformed command: a cluster id must be 16 bytes")
    _check_member(command.founder)
    require(command.founder.role == "full", "the first node of a new cluster must be a full node")
    for name, value in (("copies", command.copies), ("chunk_bytes", command.chunk_bytes)):
        require(not (why := refusal(name, value)), why)
    context.rows.insert(CLUSTER, (1, command.cluster, command.founder.node, context.index))
    context.rows.insert(SETTING, ("copies", command.copies))
    context.rows.insert(SETTING, ("chunk_bytes", command.chunk_bytes))
    _add_member(context, command.founder)
    return context.applied()


def admit(context: ApplyContext, command: Admit) -> Outcome:
    """Add a member and mark its invitation as used. Idempotent."""
    record = command.member
    _check_member(record)
    require(
        16 <= len(command.secret_hash) <= 64, "malformed command: an invitation's secret hash must be 16 to 64 bytes"
    )
    spent = context.rows.get(SPENT, command.secret_hash)
    if spent is not None and spent[1] != record.node:
        raise Refused("spent", "this invitation was already used by another node; ask for a new one")
    member = context.rows.get(MEMBER, record.node)
    if member is not None:
        if member[_STATE] == REMOVED:
            raise Refused("removed", "this node was removed from the cluster; join again with an empty data directory")
        if member[_CERTIFICATE] != record.certificate:
            why = "spent" if spent is not None else "member"
            raise Refused(why, "the joining node's id belongs to a member that has a different certificate")
    inviter = context.rows.get(MEMBER, command.invited_by)
    if spent is None and (inviter is None or inviter[_STATE] == REMOVED):
        raise Refused("inviter", "the inviter is not a member of the cluster; ask a member for a new invitation")
    level = context.rows.counter("level")
    runs_no_node = record.role == "operator" and level >= LEVEL_PERMISSIONS  # so it may run an older release
    is_limited = runs_no_node and level >= LEVEL_OPERATOR_FOLDERS and record.can in LIMITED_PERMISSIONS
    if command.level < level and not runs_no_node:  # above level 0, all full nodes know this field
        raise Refused("level", "the joining machine's dfs is too old for this cluster: upgrade it first")
    if is_limited and command.level < LEVEL_OPERATOR_FOLDERS:
        raise Refused("level", "the joining machine's dfs is too old to be limited to folders: upgrade it first")
    if level >= LEVEL_PERMISSIONS:  # older releases ignore this field
        require(
            is_limited or record.can in ("", *PERMISSIONS),
            f"the permission granted to an operator must be one of {', '.join(PERMISSIONS)}",
        )
    if spent is None:
        context.rows.insert(SPENT, (command.secret_hash, record.node, context.index))
    if member is not None:
        return Outcome(revision=member[_JOINED_AT])
    _add_member(context, record)
    if level >= LEVEL_PERMISSIONS:
        _record_grant(context, record.node, record.can, "", record.invited_by or command.invited_by)
    return context.applied()


def _record_grant(context: ApplyContext, subject: bytes, can: str, prefix: str, made_by: bytes) -> None:
    context.rows.insert(GRANT, (subject, can, prefix, made_by))


def grant_folders(context: ApplyContext, command: GrantFolders) -> Outcome:
    """Add to the folders of a limited operator. This changes the layout's revision, by which nodes notice it."""
    require_level(context, LEVEL_OPERATOR_FOLDERS)
    require_valid(lambda: [check_key(folder) for folder in command.folders])
    member, grant = context.rows.get(MEMBER, command.node), context.rows.get(GRANT, command.node)
    if member is None or member[_STATE] == REMOVED or grant is None or grant[1] not in LIMITED_PERMISSIONS:
        raise Refused("unknown_node", "no operator that is limited to folders has the given id")
    subject, can, before, made_by = grant
    folders = sorted({*before.split("\0"), *command.folders} - {""})  # no key contains a NUL
    require(len(folders) <= FOLDERS_MAX, f"an operator can be limited to at most {FOLDERS_MAX} folders")
    if (after := "\0".join(folders)) != before:
        context.rows.replace(GRANT, grant, (subject, can, after, made_by))
        layout_changed(context, command.node)
    return context.applied()


def set_member(context: ApplyContext, command: SetMember) -> Outcome:
    """Change a member's zone, capacity or state."""
    require(0 <= command.capacity <= CAPACITY_BYTES_MAX, f"a node's capacity must be 0 to {CAPACITY_BYTES_MAX} bytes")
    require({command.state, command.expects} <= {"", *STATES}, f"a member's state must be one of {', '.join(STATES)}")
    _check_zone(command.zone)
    member = context.rows.get(MEMBER, command.node)
    if member is None:
        raise Refused("unknown_node", "no member has the given node id; 'dfs-core peers' lists them")
    if member[_STATE] == REMOVED:
        if command.state == REMOVED:
            return context.applied()
        raise Refused("removed", "the node was removed from the cluster; its id cannot be used again")
    if command.expects not in ("", member[_STATE]):
        raise Refused(
            "state", f"the node's state changed in the meantime: it is now {member[_STATE]}, not {command.expects}"
        )
    if command.state == REMOVED and member[_ROLE] == "full":
        (others,) = context.rows.execute(
            "SELECT count(*) FROM member WHERE role = 'full' AND state <> 'removed' AND node <> ?", (command.node,)
        ).fetchone()
        if others == 0:
            raise Refused("last_full", "cannot remove the last full node: without it, no file could be read or stored")
    columns = dict(zip(MEMBER.names, member, strict=True))
    requested = {"zone": command.zone, "capacity": command.capacity, "state": command.state}
    columns.update({name: value for name, value in requested.items() if value})
    if command.unzoned:
        columns["zone"] = ""
    changed = tuple(columns.values())
    if changed != member:
        context.rows.replace(MEMBER, member, changed)
        layout_changed(context, command.node)
    if command.state == REMOVED and member[_ROLE] == "operator":
        _revoke_grants_of(context, command.node)
    has_receipts = context.rows.counter("level") >= LEVEL_RECEIPTS
    if command.state == REMOVED and has_receipts and (receipt := context.rows.get(RECEIPT, command.node)):
        context.rows.delete(RECEIPT, receipt)
    return context.applied()


def _revoke_grants_of(context: ApplyContext, operator: bytes) -> None:
    """Revoke the access that a removed operator has granted to others.

    This removes the operators that it invited, recursively, and deletes the access keys that it or they created. Vaults
    that they invited are kept, since a vault may have the only copy of a chunk.
    """
    revoked = [operator] if context.rows.counter("level") >= LEVEL_PERMISSIONS else []
    for creator in revoked:  # the list grows during the loop
        made = context.rows.execute("SELECT subject FROM granted WHERE made_by = ? ORDER BY subject", (creator,))
        for (subject,) in made.fetchall():
            member = context.rows.get(MEMBER, subject)
            if member is None:
                delete_access(context.rows, subject.decode())
            elif member[_ROLE] == "operator" and member[_STATE] != REMOVED:
                context.rows.replace(MEMBER, member, (*member[:_STATE], REMOVED, *member[_STATE + 1 :]))
                layout_changed(context, subject)
                revoked.append(subject)


def set_setting(context: ApplyContext, command: SetSetting) -> Outcome:
    """Change a cluster setting."""
    if why := refusal(command.name, command.value, context.rows.counter("level")):
        raise Refused("setting", why)
    before = context.rows.get(SETTING, command.name)
    after = (command.name, command.value)
    if before == after:
        return context.applied()
    if before is None:
        context.rows.insert(SETTING, after)
    else:
        context.rows.replace(SETTING, before, after)
    context.changes.append(SettingChanged(command.name, command.value))
    if command.name == "copies":
        if command.value < (before[1] if before else COPIES_DEFAULT):
            context.changes.append(CopiesLowered())
        layout_changed(context, b"")
    return context.applied()


def _add_member(context: ApplyContext, record: MemberRecord) -> None:
    row: tuple[Any, ...] = (
        record.node,
        record.certificate,
        record.role,
        record.zone,
        record.capacity,
        "joined",
        " ".join(record.addresses),
        context.index,
    )
    context.rows.insert(MEMBER, row)
    layout_changed(context, record.node)


def layout_changed(context: ApplyContext, node: bytes) -> None:
    """Record a new revision of the layout. `node` is the id of the changed member, or empty if there is none."""
    context.rows.set_counter("layout", context.index)
    context.changes.append(MembersChanged(context.index, node))


def _check_member(record: MemberRecord) -> None:
    require(len(record.node) == NodeId.size, "malformed command: a node id must be 32 bytes")
    require(
        0 < len(record.certificate) <= CERTIFICATE_BYTES_MAX,
        f"malformed command: a certificate must have 1 to {CERTIFICATE_BYTES_MAX} bytes",
    )
    require(record.role in ROLES, f"a member's role must be one of {', '.join(ROLES)}")
    require(0 <= record.capacity <= CAPACITY_BYTES_MAX, f"a node's capacity must be 0 to {CAPACITY_BYTES_MAX} bytes")
    _check_zone(record.zone)
    require_valid(lambda: check_addresses(tuple(record.addresses)))


def _check_zone(zone: str) -> None:
    # Do not replace this with `model.members.member.check_zone`: that may change between releases, and outcomes must
    # not.
    fits = len(zone.encode()) <= ZONE_BYTES_MAX and not any(
        ord(character) < 0x20 or 0x7F <= ord(character) < 0xA0 for character in zone
    )
    require(fits, f"a zone's name must be at most {ZONE_BYTES_MAX} bytes of text without control characters")


def raise_level(context: ApplyContext, command: RaiseLevel) -> Outcome:
    """Raise the cluster's feature level. Raises CatalogHalted if this release does not support the new level.

    The level is also written to the header of the catalog file, so that older releases refuse to open the catalog or a
    snapshot of it.
    """
    if command.level > FEATURE_LEVEL:
        raise CatalogHalted(
            context.index, f"it raises the feature level to {command.level}, but this dfs supports only {FEATURE_LEVEL}"
        )
    level = context.rows.counter("level")
    if command.level <= level:
        raise Refused("level", f"the cluster is already at feature level {level}")
    if command.revision != context.rows.counter("layout"):
        raise Refused(
            "state",
            "the feature level was not raised: the member list has changed, and a new member may not support it",
        )
    set_level(context, command.level)
    return context.applied()


def set_level(context: ApplyContext, level: int) -> None:
    """Record the higher feature level `level`, and create the tables that it needs."""
    before = context.rows.counter("level")
    context.rows.set_counter("level", level)
    for added_at, tables in ADDED_TABLES.items():
        if before < added_at <= level:
            for table in tables:
                for statement in (table.create, *table.indexes):
                    context.rows.execute(statement)
    if before < LEVEL_HEAD_ROWID <= level:
        head_migration.begin(context.rows)
    if before < LEVEL_AUTHORS <= level:
        apply_authors.name_existing_access_keys(context.rows)
    context.rows.execute(f"PRAGMA user_version = {SCHEMA_VERSION + level}")


def place_on_vaults(context: ApplyContext, command: PlaceOnVaults) -> Outcome:
    """Set how many copies of each chunk belong on vaults. This creates a new revision of the layout."""
    require_level(context, LEVEL_VAULT_COPIES)
    require(0 <= command.copies <= COPIES_MAX, f"the number of copies on vaults must be 0 to {COPIES_MAX}")
    if command.copies != context.rows.counter("vault_copies"):
        context.rows.set_counter("vault_copies", command.copies)
        layout_changed(context, b"")
    return context.applied()


def place_groups(context: ApplyContext, command: PlaceGroups) -> Outcome:
    """Turn on placement groups. This creates a new revision of the layout, unless they are on already."""
    require_level(context, LEVEL_PLACEMENT_GROUPS)
    if not context.rows.counter("placement_groups"):
        context.rows.set_counter("placement_groups", 1)
        layout_changed(context, b"")
    return context.applied()


def set_presence(context: ApplyContext, command: SetPresence) -> Outcome:
    """Set how long an intermittent node may be offline, and whether a vault is a witness. This changes the layout."""
    require_level(context, LEVEL_INTERMITTENT_NODES)
    require(
        0 <= command.away_ms <= AWAY_S_MAX * 1000,
        f"the offline time allowed for an intermittent node must be at most {AWAY_S_MAX / 86400:.0f} days",
    )
    member = context.rows.get(MEMBER, command.node)
    if member is None or member[_ROLE] == "operator" or member[_STATE] == REMOVED:
        raise Refused("unknown_node", "no node has the given id; 'dfs-core peers' lists them")
    require(
        not command.witness or member[_ROLE] == "vault",
        "only a vault can be a witness (the tie-breaking voter of two full nodes)",
    )
    before = context.rows.get(PRESENCE, command.node)
    after = (command.node, command.away_ms, int(command.witness))
    if after == (before or (command.node, 0, 0)):
        return context.applied()
    if before is None:
        context.rows.insert(PRESENCE, after)
    else:
        context.rows.replace(PRESENCE, before, after)
    layout_changed(context, command.node)
    return context.applied()


def grant_access(context: ApplyContext, command: GrantAccess) -> Outcome:
    """Add an S3 access key. Raises Refused("taken") if a key with this name or id exists. Needs feature level 2.

    The key's secret is derived from the cluster secret of `command.epoch`, or sealed with it (`crypto/access_keys.py`).
    """
    require_level(context, LEVEL_S3)
    _check_text(command.access_key_id, "an access key's id")
    _check_text(command.name, "an access key's name")
    require(0 <= command.wall_ms <= INTEGER_MAX, "malformed command: a timestamp must not be negative")
    if command.bucket:
        require_valid(lambda: check_key(command.bucket))
        require("/" not in command.bucket, "a bucket name must not contain '/'")
    if context.rows.get(SECRET_EPOCH, command.epoch) is None:
        raise Refused("epoch", f"version {command.epoch} of the cluster secret (epoch) does not exist")
    taken = context.rows.execute(
        "SELECT 1 FROM access WHERE access_key_id = ? OR name = ?", (command.access_key_id, command.name)
    ).fetchone()
    if taken is not None:
        raise Refused("taken", f"an access key with the name '{command.name}' or the same id already exists")
    limits_rights = context.rows.counter("level") >= LEVEL_PERMISSIONS
    if command.can == LINK and context.rows.counter("level") >= LEVEL_LINKS:
        _admit_link(context, command)
    elif command.can == RULES and context.rows.counter("level") >= LEVEL_ACCESS_RULES:
        require(len(command.prefix.encode()) <= RULES_BYTES_MAX, "malformed command: the permissions are too long")
    elif limits_rights:
        require(command.can in ("", "add"), "an access key's permission must be 'add' or empty (unrestricted)")
        require(len(command.prefix.encode()) <= KEY_BYTES_MAX, f"a prefix can have at most {KEY_BYTES_MAX} bytes")
    row = (command.access_key_id, command.name, int(command.read_only), command.bucket, command.epoch, command.wall_ms)
    context.rows.insert(ACCESS, row)
    if command.can != LINK:
        apply_authors.access_key_created(context.rows, command.name)
    if limits_rights:
        _record_grant(context, command.access_key_id.encode(), command.can, command.prefix, command.made_by)
    if command.sealed and context.rows.counter("level") >= LEVEL_IMPORTED_SECRETS:  # older releases ignore this field
        context.rows.insert(GIVEN_SECRET, (command.access_key_id, command.sealed))
    return context.applied()


def _admit_link(context: ApplyContext, command: GrantAccess) -> None:
    """Raise Refused unless the issuer of a new link exists and may have another one. Deletes its expired links."""
    is_complete = is_link_id(command.access_key_id) and re.fullmatch("[0-9]{1,18}", command.prefix) and command.sealed
    require(bool(is_complete), "malformed command: a link needs an id, an expiry and a path")
    issuer = command.made_by.decode(errors="replace")
    if is_link_id(issuer) or context.rows.get(ACCESS, issuer) is None:
        raise Refused("issuer", "there is no such access key")
    links = links_of(context.rows, issuer)
    expired = [id_ for id_, expires_ms in links if expires_ms <= command.wall_ms]
    if len(links) - len(expired) >= PER_ISSUER_MAX:
        raise Refused("limit", f"an access key can have at most {PER_ISSUER_MAX} links: end one first")
    for id_ in expired:
        delete_access(context.rows, id_)


def revoke_access(context: ApplyContext, command: RevokeAccess) -> Outcome:
    """Delete an access key."""
    require_level(context, LEVEL_S3)
    if not delete_access(context.rows, command.access_key_id):
        raise Refused("missing", "there is no such access key")
    return context.applied()


def end_one_version(context: ApplyContext, command: EndVersion) -> Outcome:
    """Permanently delete one version or tombstone. The newest remaining one becomes the key's current state."""
    require_level(context, LEVEL_S3)
    check_gc_not_paused(context)
    require_valid(lambda: check_key(command.key))
    require(0 < command.number <= INTEGER_MAX, "a version number must be at least 1")
    version = context.rows.get(VERSION, command.key, command.number)
    if version is None:
        raise Refused("missing", f"'{command.key}' has no version {command.number}")
    if is_locked(context, command.number, bypass=command.bypass):
        raise Refused("locked", f"version {command.number} of '{command.key}' is locked: it cannot be deleted yet")
    end_version_of_key(context, version)
    return context.applied()


def _check_text(text: str, what: str) -> None:
    fits = 0 < len(text.encode()) <= ACCESS_NAME_BYTES_MAX and not any(
        ord(character) < 0x20 or 0x7F <= ord(character) < 0xA0 for character in text
    )
    require(fits, f"{what} must be 1 to {ACCESS_NAME_BYTES_MAX} bytes of text without control characters")


HASH_BYTES = 32

_CONFIRMED = SECRET_EPOCH.names.index("confirmed")


def newest_epoch(context: ApplyContext) -> int:
    """Return the number of the current cluster secret, or 0 if there is none yet."""
    newest: int = context.rows.execute("SELECT coalesce(max(number), 0) FROM secret_epoch").fetchone()[0]
    return newest


def add_epoch(context: ApplyContext, command: SecretEpoch) -> Outcome:
    """Record a new cluster secret under the next epoch number. Its recovery sheet counts as not yet printed."""
    require(len(command.hash) == HASH_BYTES, f"malformed command: a secret's hash must be {HASH_BYTES} bytes")
    require(
        0 < len(command.authority) <= CERTIFICATE_BYTES_MAX,
        f"malformed command: a certificate must have 1 to {CERTIFICATE_BYTES_MAX} bytes",
    )
    newest = newest_epoch(context)
    if command.number != newest + 1:
        raise Refused(
            "epoch", f"cannot add version {command.number} of the cluster secret (epoch): the next must be {newest + 1}"
        )
    context.rows.insert(SECRET_EPOCH, (command.number, command.hash, command.authority, 0, context.index))
    context.changes.append(RecoveryChanged())
    return context.applied()


def confirm_sheet(context: ApplyContext, command: ConfirmSheet) -> Outcome:
    """Record that the recovery sheet (the paper backup) of a cluster secret was printed. Idempotent."""
    epoch = context.rows.get(SECRET_EPOCH, command.epoch)
    if epoch is None:
        raise Refused("epoch", f"version {command.epoch} of the cluster secret (epoch) does not exist")
    if not epoch[_CONFIRMED]:
        context.rows.replace(SECRET_EPOCH, epoch, (*epoch[:_CONFIRMED], 1, *epoch[_CONFIRMED + 1 :]))
        context.changes.append(RecoveryChanged())
    return context.applied()


def keep_snapshot(context: ApplyContext, command: KeepSnapshot) -> Outcome:
    """Register a catalog snapshot and add references to its chunks.

    The chunks are listed in manifest pages like those of a version, so they are placed, repaired, scrubbed and garbage
    collected like all others. A snapshot has a number instead of a key.
    """
    require(len(command.snapshot_id) == VersionId.size, "malformed command: a snapshot's id must be 16 bytes")
    require(
        0 < command.taken_at < context.index,
        "malformed command: a snapshot must be older than the log entry that registers it",
    )
    require(0 < command.size <= INTEGER_MAX, "malformed command: a snapshot must not be empty")
    require(
        0 < command.page_count <= PAGES_MAX, f"malformed command: a snapshot must have 1 to {PAGES_MAX} manifest pages"
    )
    require(bool(command.pages), "malformed command: a snapshot must list its root chunk in a manifest page")
    numbers = [page.number for page in command.pages]
    require(numbers == sorted(set(numbers)), "malformed command: manifest pages must be in order, without duplicates")
    for page in command.pages:
        check_page(page)
    root = command.pages[-1]
    require(
        root.number == command.page_count and len(root.addresses) == ADDRESS_BYTES,
        "malformed command: a snapshot's last manifest page must list only its root chunk",
    )
    require(
        context.rows.get(SECRET_EPOCH, command.epoch) is not None,
        "malformed command: a snapshot must be encrypted with a cluster secret that the catalog knows",
    )
    if is_committed(context, command.snapshot_id):
        raise Refused("committed", "the snapshot's id already belongs to another snapshot or a version")
    newest = context.rows.counter("snapshot")
    if not newest < command.number <= max(newest + 1, context.rows.counter(SNAPSHOT_SKIP_LIMIT)):
        raise Refused(
            "snapshot", f"cannot register catalog snapshot {command.number}: the next number must be {newest + 1}"
        )
    adopt_pages(context, command.snapshot_id, command.pages, command.page_count, command.as_of)
    context.rows.set_counter("snapshot", command.number)
    context.rows.insert(
        SNAPSHOT,
        (
            command.number,
            command.taken_at,
            command.epoch,
            command.snapshot_id,
            root.addresses,
            root.tail_bytes,
            command.size,
            context.index,
            context.log_ms,
        ),
    )
    context.changes.append(RecoveryChanged())
    return context.applied()


def drop_snapshot(context: ApplyContext, command: DropSnapshot) -> Outcome:
    """Delete a catalog snapshot and its references.

    Raises Refused("kept") if it is one of the newest SNAPSHOTS_KEPT, or a vault's receipt names it. The node that
    proposed the command has checked that every node knows a newer snapshot.
    """
    row = context.rows.get(SNAPSHOT, command.number)
    if row is None:
        raise Refused("missing", f"cannot delete catalog snapshot {command.number}: it does not exist")
    (newer,) = context.rows.execute("SELECT count(*) FROM snapshot WHERE number > ?", (command.number,)).fetchone()
    if newer < SNAPSHOTS_KEPT:
        raise Refused(
            "kept", f"cannot delete catalog snapshot {command.number}: the newest {SNAPSHOTS_KEPT} must be kept"
        )
    has_receipts, root = context.rows.counter("level") >= LEVEL_RECEIPTS, row[SNAPSHOT.names.index("root")]
    if has_receipts and context.rows.execute("SELECT 1 FROM receipt WHERE root = ?", (root,)).fetchall():
        raise Refused("kept", f"cannot delete catalog snapshot {command.number}: it is a vault's restore point")
    context.rows.delete(SNAPSHOT, row)
    report_unreferenced(context, delete_pages(context, row[SNAPSHOT.names.index("snapshot_id")]))
    context.changes.append(RecoveryChanged())
    return context.applied()


def record_receipt(context: ApplyContext, command: RecordReceipt) -> Outcome:
    """Record a vault's receipt for a restore point, in place of its previous one."""
    require_level(context, LEVEL_RECEIPTS)
    receipt = command.receipt
    numbers = receipt.number, receipt.taken_at, receipt.taken_ms, receipt.revision
    require(
        all(0 <= each <= INTEGER_MAX for each in (*numbers, receipt.chunks, receipt.completed_ms))
        and all(len(each) == ADDRESS_BYTES for each in (receipt.root, *receipt.vaults)),
        "malformed command: a receipt has an invalid number or id",
    )
    member = context.rows.get(MEMBER, command.vault)
    if member is None or member[_ROLE] != "vault" or member[_STATE] == REMOVED:
        raise Refused("unknown_node", "the receipt was not recorded: no vault has the given id")
    rest = b"".join(receipt.vaults), receipt.chunks, receipt.completed_ms, int(receipt.is_intact)
    context.rows.put(RECEIPT, (command.vault, receipt.root, *numbers, *rest))
    return context.applied()
