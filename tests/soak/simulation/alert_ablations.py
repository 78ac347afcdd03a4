"""The rules of the alerts, each with a replacement that omits it, and a seed of the simulation that then fails.

    python -m tests.soak.simulation.alert_ablations [NAME...]    print the first seed that fails without each rule

`make soak WHAT=ablations` runs this. Record the new seeds if a change has moved them.
"""

import sys
from collections.abc import Callable
from typing import NamedTuple

from msgspec.structs import replace

from dfs_core.model import alerts as rules
from dfs_core.problems.cluster_kinds import FOLDER_WAITING
from dfs_core.server.alerts import receivers, records
from dfs_core.server.alerts.courier import Courier
from dfs_core.server.alerts.outbox import Outbox
from dfs_core.server.members.clock_comparison import ClockComparison
from dfs_core.server.problems import alert_names, folder_checks, permitted_absences
from dfs_core.server.records.record_store import RecordStore, Topic
from tests.soak.simulation.ablation_search import Replacement, print_first_failures


class Ablation(NamedTuple):
    replacement: Replacement
    seed: int
    fault: str  # a pattern for the error of that seed


def _unshared(private: str) -> Callable[..., Topic]:
    """Return a constructor of topics that gives each node its own records of the topic `private`."""
    return lambda store, topic, kind: Topic(
        store, f"{topic}-{store._context.node}" if topic == private else topic, kind
    )


def _note_with_majority(store: RecordStore, update, note=RecordStore.note) -> None:
    if store._context.has_majority():
        note(store, update)


def _one_route(courier: Courier, receiver, routes=Courier.routes):
    return routes(courier, receiver)[:1]


def _compose_once(outbox: Outbox, receiver: str, compose=Outbox._compose):
    """Keep each message until the receiver's notices show that it was delivered."""
    queue, notices = vars(outbox).setdefault("queue", {}), outbox._records.notices(receiver)
    alert, earlier_notices = queue.get(receiver, (None, None))
    if alert is None or notices != earlier_notices:
        alert = compose(outbox, receiver)
        queue[receiver] = alert, notices
    return alert


def _signed_with(signature: str) -> Callable[..., str]:
    def signed(lines, sender: str, now_ms: int, _) -> str:
        return "\n".join([*lines, signature.format(sender=sender, time=rules.format_time(now_ms))])

    return signed


def _keep_address(receiver, address="", **changes):
    return replace(receiver, **changes)


def _name_without_thing(kind: str, subject: str = "", node=None, name=alert_names.condition_name) -> str:
    return name(kind, "" if node else subject, node)


def _muted_by_kind(alerts: records.AlertRecords, now_ms: int) -> set[str]:
    kinds = {kind for kind, each in alerts.mutes.all().items() if now_ms < each.until_ms}
    return {name for name, each in alerts.incidents.all().items() if each.kind in kinds}


# Seeds seldom change the problems while a receiver is down, so a script in `test_alerts.py` exposes this one.
WITHOUT_COMPOSING_AT_DELIVERY: Replacement = (Outbox, "_compose", _compose_once)

ABLATIONS = {
    "the start of a problem is shared": Ablation((records, "Topic", _unshared("incidents")), 11, "the missed"),
    "what a receiver was told is shared": Ablation((records, "Topic", _unshared("notices")), 19, "repeats"),
    "records change without a majority": Ablation((RecordStore, "note", _note_with_majority), 3, "not got the alert"),
    "any node that can deliver takes over": Ablation((Courier, "routes", _one_route), 12, "has not got"),
    "a message has its time": Ablation((rules, "signed", _signed_with("by {sender}")), 6, "was not composed now"),
    "a message has its sender": Ablation((rules, "signed", _signed_with("at {time}")), 6, "does not name its sender"),
    "a missed problem is named": Ablation((rules, "missed", lambda *_: {}), 1, "has not got the missed"),
    "a mail command never travels": Ablation((receivers, "replace", _keep_address), 2, "has the mail command"),
    "each thing has its own incident": Ablation(
        (alert_names, "condition_name", _name_without_thing), 14, "has not got"
    ),
    "a mute covers only what is failing": Ablation((records.AlertRecords, "muted", _muted_by_kind), 14, "has not got"),
    "a permitted absence is excused": Ablation(
        (permitted_absences, "shortfalls_caused_by", lambda *_: []), 10, "has no cause|ordinary life"
    ),
    "a missing directory is no question": Ablation(
        (folder_checks, "kind_of_error", lambda _: FOLDER_WAITING), 10, "invents"
    ),
    "a wrong clock is a problem": Ablation((ClockComparison, "problems", lambda _: ()), 7, "clock"),
}

if __name__ == "__main__":
    sys.exit(print_first_failures("alerts", {name: each.replacement for name, each in ABLATIONS.items()}))
