"""Each long-lived task of a node has a `TaskRecord`, or an entry here that says how else its failures show."""

import ast
import re
from pathlib import Path

import dfs_core

ROOT = Path(dfs_core.__file__).parent
PACKAGES = ("server", "replication", "store", "transport")

DECISIONS = {
    "a method that it calls has the record": """
        DiskSpaceMonitor:run Keeper:run PortMapping:run PurgeRecord:run VaultReceipts:run
        WorkerRunner:run
    """,
    "it only starts other tasks": "Alerts:run Consensus:run DisksApi:run Node:run VaultHold:run WorkerPool:run",
    "an error stops the node": """
        AddressAnnouncer:run ApplyListener:run Conversions:run HealthBoard:run LeaderTransfer:run LoadMeter:run
        PointerSharing:run RecoveryState:run SharedAddressApi:run VoterManager:run WorkerPool:_report_changes
        ClockComparison:run RivalRestores:run db_repair:watch_for_damage
    """,
    "it survives only a full disk": """
        Consensus:_apply Consensus:_write GatewayReach:run TimedInvitations:run
    """,
    "its caller gets the error": """
        BatchReplication:run ChunkCensus:run EarlierVersionSearch:run InlineRunner:run LaneServer:serve_if_lane
        Proposals:run StatusApi:_watch progress:reporting_progress
    """,
    "a failure only costs another read of a file": "Md5Service:run",
    "the worker gc repeats its work": "GcService:run",
    "no_leader, lagging": """
        Consensus:_drive EntryForwarder:run SyncCheckpointsApi:run lost_member_lists:replace_lost_member_lists
    """,
    "unreachable, link_broken": "Acceptor:_accept Heartbeat:run Introducer:run Mesh:_dial_loop",
    "storage_failed": "StorageMonitor:_examine_when_due StorageMonitor:_tick StorageMonitor:run",
    "disk_lost": "NodeDisks:run",
    "catalog_differs, database_unchecked": "CatalogComparison:run",
    "catalog_missing": "CatalogRenewal:run RejoinRenewal:run",
    "catch_up_failed": "SnapshotFetcher:run",
    "witness_stopped": "Witness:_vote Witness:run WitnessRole:run",
    "address_unheld": "AddressCheck:run",
    "gateway_down": "GatewayProcess:_supervise",
    "gateway_frozen": "GatewayWatch:run",
    "locked": "LockedNode:run StandbyKeeper:_announce",
    "key_file_unusable": "KeyFileCheck:run",
    "secret_missing": "Rotation:run",
}


def is_endless(node):
    if not isinstance(node, ast.While) or ast.unparse(node.test) != "True":
        return False
    return not any(isinstance(each, ast.Return | ast.Break | ast.Yield) for each in ast.walk(node))


def is_long_lived(function):
    says_so = re.search(r"until\s+cancelled|Never returns", ast.get_docstring(function) or "")
    return function.name == "run" or says_so or any(map(is_endless, ast.walk(function)))


def tasks_without_record():
    for path in (path for package in PACKAGES for path in (ROOT / package).rglob("*.py")):
        module = ast.parse(path.read_text())
        scopes = {path.stem: module} | {each.name: each for each in module.body if isinstance(each, ast.ClassDef)}
        for name, scope in scopes.items():
            for function in (each for each in scope.body if isinstance(each, ast.AsyncFunctionDef)):
                if is_long_lived(function) and not re.search(r"task\.(attempt|failed)\(", ast.unparse(function)):
                    yield f"{name}:{function.name}"


def test_it_is_decided_how_the_failures_of_each_task_show():
    assert set(tasks_without_record()) == {task for tasks in DECISIONS.values() for task in tasks.split()}
