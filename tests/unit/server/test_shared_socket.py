"""Who may use the system node. Tests need not run as root, so they replace the user id that the kernel reports."""

import grp
import os
import pwd

import pytest

from dfs_core.client import Client
from dfs_core.encoding.autolock_switch_messages import EndClusterLock, SwitchAutolock
from dfs_core.encoding.cluster_lock_node_messages import ConvertToLock
from dfs_core.errors import NotAllowed, PeerUnreachable
from dfs_core.machine.node_record import RecordedNode, system_record_path, write_record
from dfs_core.machine.system_node import shared_socket
from dfs_core.transport.link import connect_local

STRANGER = 54321  # a user id that is in no group


async def test_members_store_files_but_get_no_secrets_and_other_users_get_nothing(own_world, tmp_path, monkeypatch):
    monkeypatch.setenv("DFS_SYSTEM_ROOT", str(tmp_path))
    member = next(user for user in map(pwd.getpwnam, ("nobody", "daemon")) if user.pw_uid != os.getuid())
    data_dir = own_world.place / "n1"
    record = RecordedNode(str(data_dir), user=str(os.getuid()), group=grp.getgrgid(member.pw_gid).gr_name)
    socket = shared_socket(record)
    socket.parent.mkdir(parents=True)
    async with own_world.stopped():
        write_record(system_record_path(), record)

    monkeypatch.setattr("dfs_core.transport.listener.peer_uid", lambda _: member.pw_uid)
    async with Client.connect(socket) as client:
        await client.store("a", b"mine")
        assert await client.retrieve("a") == b"mine"
        await client.invite(role="vault")
        with pytest.raises(NotAllowed, match="sudo dfs-core invite"):
            await client.invite(role="full")
        with pytest.raises(NotAllowed, match="only root"):
            await client.add_alert("mail", "cat secrets/1")
    link = await connect_local(socket)
    for request in (SwitchAutolock(b"id", on=False), ConvertToLock(b"id", 2, bytes(32)), EndClusterLock()):
        with pytest.raises(NotAllowed, match="with sudo"):
            await link.call(request, timeout_s=10)
    await link.close()
    with pytest.raises(PeerUnreachable):
        await Client.connect(data_dir=data_dir)  # the unrestricted socket

    monkeypatch.setattr("dfs_core.transport.listener.peer_uid", lambda _: STRANGER)
    with pytest.raises(PeerUnreachable):
        await Client.connect(socket)

    monkeypatch.setattr("dfs_core.transport.listener.peer_uid", lambda _: os.getuid())
    monkeypatch.setattr("dfs_core.transport.sockets.peer_uid", lambda _: STRANGER)
    with pytest.raises(PeerUnreachable, match=f"it runs as {STRANGER}"):
        await Client.connect(socket)

    monkeypatch.setattr(os, "getuid", lambda: STRANGER)
    with pytest.raises(NotAllowed, match=f"sudo usermod -aG {record.group} {STRANGER}"):
        await Client.connect(data_dir=data_dir)
