"""Word the open steps as problems. Several emergencies that need the same step get one problem."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from dfs_core.model.shared_links import SIGNER, issuer_name
from dfs_core.problems import advice
from dfs_core.problems import follow_up_kinds as kinds
from dfs_core.problems.cluster_kinds import SHEET_UNCONFIRMED
from dfs_core.problems.kind import Kind
from dfs_core.problems.name_lists import some_names
from dfs_core.problems.problem import Problem
from dfs_core.server.follow_up.steps import Facts, Step
from dfs_core.util.format import counted, escaped, shell_word, short_id

_WITHOUT_SECRETS = {
    "operator": "An operator holds no secrets, but may have read and changed files",
    "vault": "A vault holds no secrets and cannot read the files; if it used a bucket, replace the bucket's keys",
    "witness": "A witness holds no secrets and no files",
}


def theft_problems(steps: Sequence[Step], facts: Facts) -> Iterator[Problem]:
    """Yield the steps after a theft whose turn it is.

    A member that the thief has added would get the new secret, and keys that are created before it would be known too.
    """
    if reviews := _of(kinds.THEFT_REVIEW, steps):
        yield _review(reviews, needs_secret=bool(_of(kinds.THEFT_SECRET, steps)))
    elif _of(kinds.THEFT_SECRET, steps):
        summary = "a thief may know the cluster's secret: replace the secret"
        details = f"{summary}. This locks out none of your machines, but the old sheet cannot restore later files"
        yield kinds.THEFT_SECRET(summary, advice.ROTATE(), advice.END_THEFT(), details=details)
    else:
        yield from _after_rotation(steps, facts)


def _review(reviews: Sequence[Step], *, needs_secret: bool) -> Problem:
    stolen = _names(reviews) or "the cluster's secrets"
    summary = f"somebody else may have {stolen}: check what was changed"
    later = [_WITHOUT_SECRETS[each.role] for each in reviews if each.role in _WITHOUT_SECRETS]
    if needs_secret:
        later = ["A new secret, a new sheet and new access keys come next"]
    check = "check the members, access keys and settings, and look for missing files"
    details = ". ".join((f"somebody else may have {stolen}: {check}", *dict.fromkeys(later)))
    subject = "" if needs_secret else kinds.NO_SECRETS
    return kinds.THEFT_REVIEW(summary, advice.REVIEW_THEFT(), details=details, subject=subject)


def _after_rotation(steps: Sequence[Step], facts: Facts) -> Iterator[Problem]:
    if _of(SHEET_UNCONFIRMED, steps):
        summary = "the new secret needs a new recovery sheet"
        details = f"{summary}. Then destroy the old one, which decrypts the earlier files, and soon unlocks no node"
        yield SHEET_UNCONFIRMED(summary, advice.KEEP_SHEET(), details=details, subject=kinds.THEFT)
    for key in facts.keys_until(max((each.epoch for each in _of(kinds.THEFT_ACCESS_KEY, steps)), default=-1)):
        summary = f"a thief may know the access key {escaped(key.name)}: revoke it"
        effect = (
            "This locks out its programs and devices, and ends their links. If you recognise them, give them a new key"
            " with the same permissions and folders"
        )
        if key.name in (SIGNER, issuer_name(key.made_by.hex())):
            effect = "dfs signs links with it, so this ends those that were shared so far"
        revoke = advice.REVOKE_KEY(id=shell_word(key.access_key_id))
        yield kinds.THEFT_ACCESS_KEY(summary, revoke, details=f"{summary}. {effect}", arguments=[key.access_key_id])
    if _of(kinds.THEFT_AUTHORITY, steps):
        summary = "a thief can pose as the shared address: replace its authority"
        details = f"{summary}. This locks out each device that uses the address until it has the new authority"
        yield kinds.THEFT_AUTHORITY(summary, advice.REPLACE_AUTHORITY(), details=details)


def recovery_problems(steps: Sequence[Step], facts: Facts) -> Iterator[Problem]:
    """Yield the open steps after a recovery. They do not depend on each other."""
    if lost := _of(kinds.LOST_MACHINES, steps):
        node = short_id(min(lost[0].machines))
        summary = f"the recovery has removed {_names(lost)}: does somebody else have such a machine?"
        yield kinds.LOST_MACHINES(summary, advice.REPORT_LOST(node=node), arguments=[node])
    if changes := _of(kinds.LOST_CHANGES, steps):
        yield _lost_changes(changes, facts)
    if before := max((each.full_nodes for each in _of(kinds.NODES_NOT_REPLACED, steps)), default=0):
        summary = f"the cluster has {counted(facts.full_nodes, 'full node')}, and had {before} before the recovery"
        yield kinds.NODES_NOT_REPLACED(summary, advice.REPLACE_LOST(), _skip(kinds.NODES_NOT_REPLACED))
    if _of(kinds.OPERATORS_UNAWARE, steps):
        operators = some_names(node.short for node in facts.unseen_operators)
        summary = f"these operators do not know the restored cluster's address: {operators}"
        yield kinds.OPERATORS_UNAWARE(summary, advice.RECONNECT_OPERATORS(), _skip(kinds.OPERATORS_UNAWARE))
    if _of(kinds.NEWER_FILES, steps):
        summary = "your computers may have newer files than the restored cluster"
        yield kinds.NEWER_FILES(summary, advice.UPLOAD_NEWER(), advice.END_STEP(kind=kinds.NEWER_FILES.name))
    if lost := _of(kinds.ALERTS_LOST, steps):
        summary = "the restored cluster sends no alerts, because vaults do not keep their receivers"
        if not lost[0].is_restore:
            summary = (
                "state.sqlite was lost with its backup, so any receivers of alerts, heartbeats, mutes, expected backups"
                " and open steps after an emergency are gone"
            )
        yield kinds.ALERTS_LOST(summary, advice.ADD_ALERTS(), _skip(kinds.ALERTS_LOST))


def _lost_changes(steps: Sequence[Step], facts: Facts) -> Problem:
    """Return the step that names what a recovery may have brought back, and the settings that it has lost."""
    summary = "the recovery may have undone your latest changes"
    details = f"{summary}: a revoked access key, a removed member, an old secret or shared address may be back"
    remedies = [advice.REPEAT_CHANGES()]
    if any(step.is_restore for step in steps):
        details += ", later files, links and settings are gone, and no backup is expected any more"
    if facts.has_gateway_users and any(step.machines for step in steps):
        summary += ", and stopped S3 and the drive"
        details += ". S3 and the drive (WebDAV and links) have stopped if a lost machine served them"
        remedies.append(advice.RESTART_GATEWAYS())
    remedies.append(advice.END_STEP(kind=kinds.LOST_CHANGES.name))
    return kinds.LOST_CHANGES(summary, *remedies, details=details)


def _of(kind: Kind, steps: Sequence[Step]) -> list[Step]:
    return [each for each in steps if each.kind == kind.name]


def _names(steps: Sequence[Step]) -> str:
    machines = {node: name for each in steps for node, name in each.machines.items()}
    return some_names(sorted(map(escaped, machines.values())))


def _skip(kind: Kind) -> str:
    return advice.SKIP_STEP(kind=kind.name)
