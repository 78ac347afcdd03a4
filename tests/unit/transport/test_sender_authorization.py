"""Which role may send which message. The permissions of vaults, joiners and the recovery role are listed in full."""

import pytest

from dfs_core.encoding.admin_messages import RotateSecret
from dfs_core.encoding.control_messages import Invite
from dfs_core.encoding.message_base import CLIENTS
from dfs_core.encoding.messages import ALL_MESSAGES, RAFT_MESSAGES, senders_of, tag_of
from dfs_core.transport.sender_authorization import refusal

CHUNKS = {"store_chunk", "store_chunks", "fetch_chunk", "fetch_chunks", "ask_chunks", "check_chunk", "confirm_chunks"}
VAULT = (
    CHUNKS
    | {"hurry_repair", "ask_repairs", "ask_lane", "relay", "ask_relied", "offer_chunks", "read_clock"}
    | {"ask_members", "ask_visit", "share_addresses", "report_delta", "resend_report", "ask_verdicts"}
    | {"ask_log_place", *(tag_of(kind) for kind in RAFT_MESSAGES)}  # of witnesses; full nodes ignore other vaults
)
SECRETS = {"hold_secret", "ask_secret", "share_recovery", "offer_unlock_key", "drop_unlock_key", "waive_unlock_rules"}
RECOVERY = {"ask_members", "ask_recovery", "ask_arrivals", "ask_chunks", "fetch_chunk", "introduce", "invite"}
RECOVERY |= {
    "ask_receipts",
    "list_keys",
}  # for `recovery files`; with "invite", the sheet gives access to all files anyway


def sent_by(role: str) -> set[str]:
    return {tag_of(kind) for kind in ALL_MESSAGES if role in senders_of(kind)}


def test_vaults_joining_nodes_and_the_recovery_sheet_have_exactly_these_permissions():
    """Written out on purpose: a message declared for one of them by mistake is seen here."""
    assert sent_by("vault") == VAULT
    assert sent_by("joiner") == {"redeem", "ask_name", "ask_unlock_key"}
    assert sent_by("recovery") == RECOVERY


def test_secrets_and_the_log_are_for_full_nodes():
    log = {"propose", "read_index", "fetch_snapshot"}
    assert sent_by("full") >= VAULT | SECRETS | log
    for role in ("vault", "operator", "local", "joiner", "recovery"):
        assert not sent_by(role) & (SECRETS | log)


def test_control_requests_are_for_clients_and_not_for_nodes():
    assert set(CLIENTS) == {"operator", "local"}
    assert sent_by("operator") - sent_by("local") == {"ask_members"}, "whose keys it may trust from now on"
    to_the_leader = {"get_layout", "free_space", "measure_space"}  # it alone knows which node holds what
    to_nodes_with_an_alarm = {"lift_forced_hold"}
    to_full_nodes = {"record_drill", "list_invitations", "prepare_lock", "convert_to_lock"}
    assert sent_by("local") & sent_by("full") == to_the_leader | to_nodes_with_an_alarm | to_full_nodes
    assert not sent_by("local") & sent_by("vault")
    assert {"get_status", "store_file", "remove_member"} <= sent_by("local")
    alerts = {"add_alert", "remove_alert", "try_alerts"}
    disks = {"add_disk", "remove_disk"}
    secrets = alerts | {"find_access", "find_held", "rotate_secret", "confirm_recovery", "unlock"}
    secrets |= {"preview_autolock", "switch_autolock", "create_link", "find_link", "find_links"}
    secrets |= {"advance_lock", "prove_sheet", "prepare_lock", "convert_to_lock", "end_cluster_lock"}
    gateways = {"report_gateway", "get_shared_certificates", "get_md5"}
    assert sent_by("local") - sent_by("operator") == secrets | disks | gateways, "these are for the node's own machine"


def test_an_operator_is_told_to_run_local_only_commands_on_a_full_node():
    assert "on the machine of a full node" in refusal("operator", RotateSecret())


@pytest.mark.parametrize("role", ["", "FULL", "nobody"])
def test_without_a_role_every_request_is_refused(role):
    assert sent_by(role) == set()


@pytest.mark.parametrize(
    ("role", "invited", "allowed"),
    [
        ("operator", "full", False),
        ("operator", "vault", True),
        ("operator", "operator", True),
        ("local", "full", True),
        ("vault", "vault", False),
    ],
)
def test_only_the_user_of_a_full_node_may_invite_full_nodes(role, invited, allowed):
    assert (refusal(role, Invite(invited)) == "") == allowed
