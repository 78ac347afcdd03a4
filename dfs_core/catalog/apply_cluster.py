"""Commands about the cluster: members, settings, level, access keys, secret epochs and catalog snapshots.

The proposer has verified what needs cryptography: that a node id belongs to its certificate, that a joining node has
the key, and that an invitation's secret has the given hash. The log decides the rest: an invitation is used once, the
id of a removed member is never used again, and the last full node stays.
"""

from __future__ import annotations

from typing import Any

from dfs_core.catalog.apply_context import (
    INTEGER_MAX,
    KeyChanged,
    MembersChanged,
    RecoveryChanged,
    SettingChanged,
    Step,
    require,
    require_level,
    require_valid,
)
from dfs_core.catalog.apply_files import (
    ADDRESS_BYTES,
    PAGES_MAX,
    adopt_pages,
    check_page,
    current_of,
    delete_pages,
    end_version,
    is_committed,
    is_locked,
    report_unreferenced,
    set_current,
)
from dfs_core.catalog.apply_gc import check_not_held
from dfs_core.catalog.schema import (
    ACCESS,
    ADDED_TABLES,
    CLUSTER,
    GIVEN_SECRET,
    GRANT,
    MEMBER,
    PRESENCE,
    SCHEMA_VERSION,
    SECRET_EPOCH,
    SETTING,
    SNAPSHOT,
    SPENT,
    VERSION,
)
from dfs_core.catalog.settings import refusal
from dfs_core.encoding.commands import (
    Admit,
    ConfirmSheet,
    DropSnapshot,
    EndVersion,
    Found,
    GrantAccess,
    KeepSnapshot,
    Outcome,
    PlaceOnVaults,
    RaiseLevel,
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
    COPIES_MAX,
    KEY_BYTES_MAX,
    SNAPSHOTS_KEPT,
    ZONE_BYTES_MAX,
)
from dfs_core.model.ids import ClusterId, NodeId, VersionId, check_key
from dfs_core.model.layout import COMES_AND_GOES, KEEPS_ON_VAULTS, LEVEL, LIMITS_RIGHTS, SERVES_OBJECTS, TAKES_SECRETS
from dfs_core.model.member import RIGHTS, ROLES, STATES, check_addresses

REMOVED = "removed"

_ROLE, _STATE = MEMBER.names.index("role"), MEMBER.names.index("state")

_CERTIFICATE, _JOINED_AT = MEMBER.names.index("certificate"), MEMBER.names.index("joined_at")


def found(step: Step, command: Found) -> Outcome:
    """Create the cluster, with the founder as first member."""
    if step.rows.get(CLUSTER, 1) is not None:
        raise Refused("founded", "this log has founded a cluster already")
    require(len(command.cluster) == ClusterId.size, "a cluster id is 16 bytes")
    _check_member(command.founder)
    require(command.founder.role == "full", "the founder is a full node")
    for name, value in (("copies", command.copies), ("chunk_bytes", command.chunk_bytes)):
        require(not (why := refusal(name, value)), why)
    step.rows.insert(CLUSTER, (1, command.cluster, command.founder.node, step.index))
    step.rows.insert(SETTING, ("copies", command.copies))
    step.rows.insert(SETTING, ("chunk_bytes", command.chunk_bytes))
    _add_member(step, command.founder)
    return step.applied()


def admit(step: Step, command: Admit) -> Outcome:
    """Add a member and mark its invitation as used. Idempotent."""
    record = command.member
    _check_member(record)
    require(16 <= len(command.secret_hash) <= 64, "an invitation's secret hash is 16 to 64 bytes")
    spent = step.rows.get(SPENT, command.secret_hash)
    if spent is not None and spent[1] != record.node:
        raise Refused("spent", "this invitation was redeemed by another node; ask for a new one")
    member = step.rows.get(MEMBER, record.node)
    if member is not None:
        if member[_STATE] == REMOVED:
            raise Refused(
                "removed", "this node was removed from the cluster; its id never returns, join with a new key"
            )
        if member[_CERTIFICATE] != record.certificate:
            why = "spent" if spent is not None else "member"
            raise Refused(why, "this node is a member already, with another certificate")
    inviter = step.rows.get(MEMBER, command.invited_by)
    if spent is None and (inviter is None or inviter[_STATE] == REMOVED):
        raise Refused("inviter", "who sent the invitation is not a member; ask a member for a new one")
    level = step.rows.counter("level")
    runs_no_node = record.role == "operator" and level >= LIMITS_RIGHTS  # so its program may be older
    if command.level < level and not runs_no_node:  # only full nodes that all know this field are at a level above 0
        raise Refused("level", "this cluster needs a newer dfs than the one that wants to join: upgrade that one first")
    if level >= LIMITS_RIGHTS:  # older programs ignore this field
        require(record.can in ("", *RIGHTS), f"an operator can {', '.join(RIGHTS)}")
    if spent is None:
        step.rows.insert(SPENT, (command.secret_hash, record.node, step.index))
    if member is not None:
        return Outcome(revision=member[_JOINED_AT])
    _add_member(step, record)
    if level >= LIMITS_RIGHTS:
        _note_grant(step, record.node, record.can, "", record.invited_by or command.invited_by)
    return step.applied()


def _note_grant(step: Step, subject: bytes, can: str, prefix: str, made_by: bytes) -> None:
    step.rows.insert(GRANT, (subject, can, prefix, made_by))


def set_member(step: Step, command: SetMember) -> Outcome:
    """Change a member's zone, capacity or state."""
    require(0 <= command.capacity <= CAPACITY_BYTES_MAX, f"a capacity is 0 to {CAPACITY_BYTES_MAX} bytes")
    require({command.state, command.expects} <= {"", *STATES}, f"a member is {', '.join(STATES)}")
    _check_zone(command.zone)
    member = step.rows.get(MEMBER, command.node)
    if member is None:
        raise Refused("unknown_node", "no member has this id; 'dfs-core peers' lists them")
    if member[_STATE] == REMOVED:
        if command.state == REMOVED:
            return step.applied()
        raise Refused("removed", "this node was removed from the cluster; its id never returns")
    if command.expects not in ("", member[_STATE]):
        raise Refused("state", f"this node is {member[_STATE]} by now, not {command.expects}")
    if command.state == REMOVED and member[_ROLE] == "full":
        (others,) = step.rows.execute(
            "SELECT count(*) FROM member WHERE role = 'full' AND state <> 'removed' AND node <> ?", (command.node,)
        ).fetchone()
        if others == 0:
            raise Refused("last_full", "this is the last full node: without it nobody could read or decide anything")
    wanted = dict(zip(MEMBER.names, member, strict=True))
    asked = {"zone": command.zone, "capacity": command.capacity, "state": command.state}
    wanted.update({name: value for name, value in asked.items() if value})
    if command.unzoned:
        wanted["zone"] = ""
    changed = tuple(wanted.values())
    if changed != member:
        step.rows.replace(MEMBER, member, changed)
        layout_changed(step, command.node)
    if command.state == REMOVED and member[_ROLE] == "operator":
        _end_grants_of(step, command.node)
    return step.applied()


def _end_grants_of(step: Step, operator: bytes) -> None:
    """Remove the operators that a removed operator invited, those that these invited, and all their access keys.

    Vaults stay, since they may have the only copy of a chunk.
    """
    ended = [operator] if step.rows.counter("level") >= LIMITS_RIGHTS else []
    for creator in ended:  # grows meanwhile
        made = step.rows.execute("SELECT subject FROM granted WHERE made_by = ? ORDER BY subject", (creator,))
        for (subject,) in made.fetchall():
            member = step.rows.get(MEMBER, subject)
            if member is None:
                _delete_access(step, subject.decode())
            elif member[_ROLE] == "operator" and member[_STATE] != REMOVED:
                step.rows.replace(MEMBER, member, (*member[:_STATE], REMOVED, *member[_STATE + 1 :]))
                layout_changed(step, subject)
                ended.append(subject)


def set_setting(step: Step, command: SetSetting) -> Outcome:
    """Change a cluster setting."""
    if why := refusal(command.name, command.value):
        raise Refused("setting", why)
    before = step.rows.get(SETTING, command.name)
    after = (command.name, command.value)
    if before == after:
        return step.applied()
    if before is None:
        step.rows.insert(SETTING, after)
    else:
        step.rows.replace(SETTING, before, after)
    step.changes.append(SettingChanged(command.name, command.value))
    if command.name == "copies":
        layout_changed(step, b"")
    return step.applied()


def _add_member(step: Step, record: MemberRecord) -> None:
    row: tuple[Any, ...] = (
        record.node,
        record.certificate,
        record.role,
        record.zone,
        record.capacity,
        "joined",
        " ".join(record.addresses),
        step.index,
    )
    step.rows.insert(MEMBER, row)
    layout_changed(step, record.node)


def layout_changed(step: Step, node: bytes) -> None:
    """Note a new revision of the layout. `node`: the changed member, or empty."""
    step.rows.set_counter("layout", step.index)
    step.changes.append(MembersChanged(step.index, node))


def _check_member(record: MemberRecord) -> None:
    require(len(record.node) == NodeId.size, "a node id is 32 bytes")
    require(
        0 < len(record.certificate) <= CERTIFICATE_BYTES_MAX, f"a certificate has 1 to {CERTIFICATE_BYTES_MAX} bytes"
    )
    require(record.role in ROLES, f"a role is {', '.join(ROLES)}")
    require(0 <= record.capacity <= CAPACITY_BYTES_MAX, f"a capacity is 0 to {CAPACITY_BYTES_MAX} bytes")
    _check_zone(record.zone)
    require_valid(lambda: check_addresses(tuple(record.addresses)))


def _check_zone(zone: str) -> None:
    # Stays as it is, since the outcome must not change: `model.member.check_zone` may differ.
    fits = len(zone.encode()) <= ZONE_BYTES_MAX and not any(
        ord(sign) < 0x20 or 0x7F <= ord(sign) < 0xA0 for sign in zone
    )
    require(fits, f"a zone is at most {ZONE_BYTES_MAX} bytes of text without control characters")


def raise_level(step: Step, command: RaiseLevel) -> Outcome:
    """Raise the cluster's level. CatalogHalted: this program does not know it.

    The level is also in the header of the catalog's file, so that older programs refuse to open it or a snapshot of it.
    """
    if command.level > LEVEL:
        raise CatalogHalted(step.index, f"the cluster is at level {command.level} from here on, this dfs knows {LEVEL}")
    level = step.rows.counter("level")
    if command.level <= level:
        raise Refused("level", f"the cluster is at level {level} already")
    if command.revision != step.rows.counter("layout"):
        raise Refused("state", "the member list is another by now: not every member may know the level")
    step.rows.set_counter("level", command.level)
    for added_at, tables in ADDED_TABLES.items():
        if level < added_at <= command.level:
            for table in tables:
                step.rows.execute(table.create)
    step.rows.execute(f"PRAGMA user_version = {SCHEMA_VERSION + command.level}")
    return step.applied()


def place_on_vaults(step: Step, command: PlaceOnVaults) -> Outcome:
    """Set how many copies of each chunk belong on vaults. This is a change of the layout."""
    require_level(step, KEEPS_ON_VAULTS)
    require(0 <= command.copies <= COPIES_MAX, f"copies on vaults are 0 to {COPIES_MAX}")
    if command.copies != step.rows.counter("vault_copies"):
        step.rows.set_counter("vault_copies", command.copies)
        layout_changed(step, b"")
    return step.applied()


def set_presence(step: Step, command: SetPresence) -> Outcome:
    """Note whether a node comes and goes, and whether a vault may vote. This is a change of the layout."""
    require_level(step, COMES_AND_GOES)
    require(0 <= command.away_ms <= AWAY_S_MAX * 1000, f"a node may be away for up to {AWAY_S_MAX / 86400:.0f} days")
    member = step.rows.get(MEMBER, command.node)
    if member is None or member[_ROLE] == "operator" or member[_STATE] == REMOVED:
        raise Refused("unknown_node", "no node has this id; 'dfs-core peers' lists them")
    require(not command.witness or member[_ROLE] == "vault", "only a vault can be a witness")
    before = step.rows.get(PRESENCE, command.node)
    after = (command.node, command.away_ms, int(command.witness))
    if after == (before or (command.node, 0, 0)):
        return step.applied()
    if before is None:
        step.rows.insert(PRESENCE, after)
    else:
        step.rows.replace(PRESENCE, before, after)
    layout_changed(step, command.node)
    return step.applied()


def grant_access(step: Step, command: GrantAccess) -> Outcome:
    """Add an access key. Refused("taken"): there is one with this name or id.

    The secret is derived from the cluster secret of `epoch`, or sealed with it (`crypto/access_keys.py`). Level 2.
    """
    require_level(step, SERVES_OBJECTS)
    _check_text(command.access_key_id, "an access key's id")
    _check_text(command.name, "an access key's name")
    require(0 <= command.wall_ms <= INTEGER_MAX, "a time is not negative")
    if command.bucket:
        require_valid(lambda: check_key(command.bucket))
        require("/" not in command.bucket, "a bucket is the first part of a key")
    if step.rows.get(SECRET_EPOCH, command.epoch) is None:
        raise Refused("epoch", f"there is no secret epoch {command.epoch}")
    taken = step.rows.execute(
        "SELECT 1 FROM access WHERE access_key_id = ? OR name = ?", (command.access_key_id, command.name)
    ).fetchone()
    if taken is not None:
        raise Refused("taken", f"there is an access key with the name '{command.name}' or the same id already")
    limits_rights = step.rows.counter("level") >= LIMITS_RIGHTS
    if limits_rights:
        require(command.can in ("", "add"), "an access key can do everything, or 'add'")
        require(len(command.prefix.encode()) <= KEY_BYTES_MAX, f"a prefix has at most {KEY_BYTES_MAX} bytes")
    row = (command.access_key_id, command.name, int(command.read_only), command.bucket, command.epoch, command.wall_ms)
    step.rows.insert(ACCESS, row)
    if limits_rights:
        _note_grant(step, command.access_key_id.encode(), command.can, command.prefix, command.made_by)
    if command.sealed and step.rows.counter("level") >= TAKES_SECRETS:  # older programs ignore this field
        step.rows.insert(GIVEN_SECRET, (command.access_key_id, command.sealed))
    return step.applied()


def revoke_access(step: Step, command: RevokeAccess) -> Outcome:
    """Delete an access key."""
    require_level(step, SERVES_OBJECTS)
    if not _delete_access(step, command.access_key_id):
        raise Refused("missing", "there is no such access key")
    return step.applied()


def _delete_access(step: Step, access_key_id: str) -> bool:
    """False: there is none."""
    row = step.rows.get(ACCESS, access_key_id)
    if row is None:
        return False
    step.rows.delete(ACCESS, row)
    if step.rows.counter("level") >= LIMITS_RIGHTS:
        grant = step.rows.get(GRANT, access_key_id.encode())
        if grant is not None:
            step.rows.delete(GRANT, grant)
    if step.rows.counter("level") >= TAKES_SECRETS:
        given = step.rows.get(GIVEN_SECRET, access_key_id)
        if given is not None:
            step.rows.delete(GIVEN_SECRET, given)
    return True


def end_one_version(step: Step, command: EndVersion) -> Outcome:
    """Delete one version or tombstone. The newest one that is left is the key's state from here on."""
    require_level(step, SERVES_OBJECTS)
    check_not_held(step)
    require_valid(lambda: check_key(command.key))
    require(0 < command.number <= INTEGER_MAX, "a version number is 1 or more")
    version = step.rows.get(VERSION, command.key, command.number)
    if version is None:
        raise Refused("missing", f"'{command.key}' has no version {command.number}")
    if is_locked(step, command.number, bypass=command.bypass):
        raise Refused("locked", f"version {command.number} of '{command.key}' is locked: it cannot be deleted yet")
    before = current_of(step, command.key)
    gone = end_version(step, version)
    number, size, removed = step.rows.execute(
        "SELECT number, size, removed FROM version WHERE key = ? ORDER BY number DESC LIMIT 1", (command.key,)
    ).fetchone() or (0, 0, 1)
    after = None if removed else (number, size)
    if after != before:
        set_current(step, command.key, before, after)
        step.changes.append(KeyChanged(command.key, number, removed=after is None))
    report_unreferenced(step, gone)
    return step.applied()


def _check_text(text: str, what: str) -> None:
    fits = 0 < len(text.encode()) <= ACCESS_NAME_BYTES_MAX and not any(
        ord(sign) < 0x20 or 0x7F <= ord(sign) < 0xA0 for sign in text
    )
    require(fits, f"{what} is 1 to {ACCESS_NAME_BYTES_MAX} bytes of text without control characters")


HASH_BYTES = 32

_CONFIRMED = SECRET_EPOCH.names.index("confirmed")


def secret_epoch(step: Step, command: SecretEpoch) -> Outcome:
    """Start a secret epoch. Its recovery sheet is not confirmed yet."""
    require(len(command.hash) == HASH_BYTES, f"a secret's hash is {HASH_BYTES} bytes")
    require(
        0 < len(command.authority) <= CERTIFICATE_BYTES_MAX, f"a certificate has 1 to {CERTIFICATE_BYTES_MAX} bytes"
    )
    (newest,) = step.rows.execute("SELECT coalesce(max(number), 0) FROM secret_epoch").fetchone()
    if command.number != newest + 1:
        raise Refused("epoch", f"the newest secret epoch is {newest}, so the next one is {newest + 1}")
    step.rows.insert(SECRET_EPOCH, (command.number, command.hash, command.authority, 0, step.index))
    step.changes.append(RecoveryChanged())
    return step.applied()


def confirm_sheet(step: Step, command: ConfirmSheet) -> Outcome:
    """Note that the recovery sheet of this epoch was printed. Idempotent."""
    epoch = step.rows.get(SECRET_EPOCH, command.epoch)
    if epoch is None:
        raise Refused("epoch", f"there is no secret epoch {command.epoch}")
    if not epoch[_CONFIRMED]:
        step.rows.replace(SECRET_EPOCH, epoch, (*epoch[:_CONFIRMED], 1, *epoch[_CONFIRMED + 1 :]))
        step.changes.append(RecoveryChanged())
    return step.applied()


def keep_snapshot(step: Step, command: KeepSnapshot) -> Outcome:
    """Add a catalog snapshot and refer to its chunks.

    Manifest pages refer to them as for a version, so they are placed, repaired, scrubbed and collected like all others.
    A snapshot has a number instead of a key.
    """
    require(len(command.snapshot_id) == VersionId.size, "a snapshot's id is 16 bytes")
    require(0 < command.taken_at < step.index, "a snapshot is of a log index before this one")
    require(0 < command.size <= INTEGER_MAX, "a snapshot is not empty")
    require(0 < command.page_count <= PAGES_MAX, f"a snapshot has 1 to {PAGES_MAX} pages")
    require(bool(command.pages), "the page that names the root travels with the command")
    numbers = [page.number for page in command.pages]
    require(numbers == sorted(set(numbers)), "pages come in order, each once")
    for page in command.pages:
        check_page(page)
    root = command.pages[-1]
    require(
        root.number == command.page_count and len(root.addresses) == ADDRESS_BYTES,
        "the last page names the root alone",
    )
    require(step.rows.get(SECRET_EPOCH, command.epoch) is not None, "a snapshot is sealed under a known secret epoch")
    if is_committed(step, command.snapshot_id):
        raise Refused("committed", "this store is a version already")
    newest = step.rows.counter("snapshot")
    if command.number != newest + 1:
        raise Refused("snapshot", f"the newest snapshot is {newest}, so the next one is {newest + 1}")
    adopt_pages(step, command.snapshot_id, command.pages, command.page_count, command.as_of)
    step.rows.set_counter("snapshot", command.number)
    step.rows.insert(
        SNAPSHOT,
        (
            command.number,
            command.taken_at,
            command.epoch,
            command.snapshot_id,
            root.addresses,
            root.tail_bytes,
            command.size,
            step.index,
            step.log_ms,
        ),
    )
    step.changes.append(RecoveryChanged())
    return step.applied()


def drop_snapshot(step: Step, command: DropSnapshot) -> Outcome:
    """Delete a snapshot and its references. Refused("kept"): it is among the newest.

    The proposer has checked that every node knows a newer one.
    """
    row = step.rows.get(SNAPSHOT, command.number)
    if row is None:
        raise Refused("missing", f"snapshot {command.number} is not kept")
    (newer,) = step.rows.execute("SELECT count(*) FROM snapshot WHERE number > ?", (command.number,)).fetchone()
    if newer < SNAPSHOTS_KEPT:
        raise Refused("kept", f"snapshot {command.number} is among the newest {SNAPSHOTS_KEPT}")
    step.rows.delete(SNAPSHOT, row)
    report_unreferenced(step, delete_pages(step, row[SNAPSHOT.names.index("snapshot_id")]))
    step.changes.append(RecoveryChanged())
    return step.applied()
