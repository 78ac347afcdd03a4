"""Find actions by their key, their label, their description, or the words that other programs use for them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from dfs_tui.keymap import DISRUPTIVE, Action, in_view, key_name

if TYPE_CHECKING:
    from dfs_tui.app.dashboard import DfsApp

# By action id. A word is listed only if the action's label does not have it.
SYNONYMS: Mapping[str, str] = {
    "store": "upload put add import save backup send drop drag",
    "store_these": "upload put add import send",
    "retrieve": "download get fetch export pull",
    "look": "view show look cat read quicklook",
    "look_here": "view show look cat read",
    "open_key": "edit editor launch",
    "open_here": "edit editor launch",
    "new_folder": "mkdir make directory create",
    "cut": "move",
    "paste": "move put",
    "file_actions": "menu more",
    "reveal": "reveal jump locate",
    "mark_all": "select",
    "rename": "mv rename",
    "duplicate": "cp copy clone",
    "history": "versions revisions diff rollback revert",
    "trash": "trash bin recycle undelete recover get back",
    "restore": "undelete recover revert rollback",
    "share": "links url publish send presign qr",
    "remove": "rm del remove erase",
    "copies": "replicas replication redundancy",
    "verify": "check checksum integrity scrub fsck",
    "again": "repeat rerun",
    "undo": "revert",
    "machine": "machine split pane commander",
    "compare": "diff",
    "synchronise": "synchronize synchronise mirror rsync",
    "to_do": "todo doctor health alarms warnings advice dismiss emergency majority quorum destroyed bootstrap import",
    "settings": "configure configuration options preferences retention compression defaults",
    "alerts": "notifications notify mail email webhook ntfy slack discord receivers monitoring heartbeat mute",
    "disks": "disk ssd storage capacity",
    "rename_node": "machine name hostname computer",
    "stolen": "stolen thief lost burglary hacked compromised",
    "new_secrets": "rotate sheet seen leaked exposed",
    "recover_files": "vault recover ransomware missing",
    "autolock": "encrypt stolen",
    "lock": "encrypt theft prove test sheet finish",
    "save_sheet": "export print",
    "drill": "yearly disaster rehearse",
    "doctor": "diagnose troubleshoot",
    "ban": "block",
    "palette": "palette search",
    "create_cluster": "init setup install practice",
    "join_cluster": "setup token practice rejoin again",
    "restore_cluster": "fire disaster recovery lost",
    "node_log": "journal journalctl",
    "start": "run launch boot service systemd all nodes",
    "stop": "shutdown halt all nodes",
    "kill": "crash terminate",
    "drain": "evacuate decommission retire",
    "add": "new node server computer host invite invitation vault witness operator replace",
    "restart": "reboot",
    "unlock": "autolock locked keeper",
    "remove_node": "delete decommission retire replace dead machine",
    "actions": "menu more",
    "menu": "menu more",
    "repair_now": "heal fix resync",
    "pace_worker": "pace slow limit",
    "filter": "search find grep locate",
    "mark": "select",
    "range": "select visual",
    "folders": "flat list tree recursive",
    "leave": "up parent",
    "moment": "past snapshot earlier date time",
    "sort": "order",
    "follow": "tail",
    "copy": "copy yank",
    "hold": "resume continue",
    "cancel": "abort stop",
    "transfer_detail": "info properties",
    "add_folder": "sync watch mirror",
    "take_along": "practice switch migrate",
    "exclude_from_folder": "ignore skip exclusions patterns",
    "free_space": "clean cleanup prune gc reclaim empty trash purge",
    "free_selected": "clean prune reclaim purge",
    "share_folders": "drive webdav device mobile qr login relative read-only",
    "add_access": "access new credentials token secret password login",
    "revoke": "revoke remove unshare links operator",
    "resume_link": "unpause reactivate",
    "s3": "start serve enable disable endpoint restic rclone",
    "shared_address": "floating virtual ip vip failover",
    "install_address": "keepalived vrrp install",
    "uninstall_address": "keepalived vrrp uninstall",
    "replace_authority": "certificate ca stolen",
    "view_space": "du df usage capacity disk full",
    "view_cluster": "cluster overview status health dashboard",
    "view_nodes": "machines servers cpu memory load disks release upgrade update",
    "view_peers": "network connections links",
    "view_logs": "logs events",
    "view_timeline": "timeline",
    "view_activity": "activity",
    "view_keys": "keys ls browse list explorer",
    "view_transfers": "progress queue jobs",
    "view_folders": "folders conflicts",
    "view_gateways": "gateways credentials password links who access",
    "larger": "details info properties",
    "refresh": "reload",
    "theme": "color colour dark light",
    "recovery": "secrets backup passwords passphrase",
    "help": "keys shortcuts bindings",
    "quit": "exit close",
}


def found_actions(app: DfsApp, text: str) -> list[Action]:
    """Return the available actions that match `text`, the best match first.

    Actions of other views follow those of this view, but precede actions that only their description matches.
    Among those, the disruptive ones come last.
    """
    view = app.key_context

    def order(action: Action) -> tuple[bool, ...]:
        is_named = _is_named_by(action, text)
        is_accident = action.id in DISRUPTIVE and not is_named
        return not has_key(action, text), not is_named, is_accident, not in_view(action, view)

    available = [action for action in search(app.settings.table.actions, text) if app.is_available(action.id)]
    return sorted(available, key=order)


def search(actions: Iterable[Action], text: str) -> list[Action]:
    """Return the actions that match every word of `text`: first by key, then by label, synonym and description."""
    words = text.casefold().split()
    ranks = {action: 0 if has_key(action, text) else _rank(action, words) for action in actions}
    matches = {action: rank for action, rank in ranks.items() if rank is not None}
    return sorted(matches, key=matches.__getitem__)


def has_key(action: Action, text: str) -> bool:
    """Return whether `text` is a key of `action`, such as "S", "ctrl+k" or "F2"."""
    written = text if len(text) == 1 else text.casefold().replace("ctrl-", "ctrl+")
    return written in map(key_name, action.keys)


def has_name(action: Action, text: str) -> bool:
    """Return whether `text` is the whole label of `action`, or its name in the settings, such as "remove node"."""
    return text.casefold() in (action.label.casefold(), action.id.replace("_", " "))


def _is_named_by(action: Action, text: str) -> bool:
    """Return whether every word of `text` matches the label or a synonym of `action`, and not just its description."""
    names = f"{action.label} {SYNONYMS.get(action.id, '')}".casefold().split()
    return all(any(name.startswith(word) for name in names) for word in text.casefold().split())


def _rank(action: Action, words: list[str]) -> int | None:
    """Return how far `action` is from `words`, where 0 is the best match, or None if a word does not match at all."""
    label, synonyms = action.label.casefold().split(), SYNONYMS.get(action.id, "").split()
    description = f"{action.label} {action.text} {action.group}".casefold()
    rank = 0
    for word in words:
        tests = (
            [word] == label,
            word in synonyms,
            any(name.startswith(word) for name in label),
            any(name.startswith(word) for name in synonyms),
            word in description,
        )
        if not any(tests):
            return None
        rank += tests.index(True)
    return rank
