"""The restore from the vault, with the commands that docs/emergencies.md prints."""

from tests.soak.thrash.long.backups import Backups
from tests.soak.thrash.long.cluster import Cluster, join, until_healthy
from tests.soak.thrash.long.diary import REBUILDING, Trouble
from tests.soak.thrash.long.machine import Machine
from tests.soak.thrash.long.report import PATIENCE_S, say, until
from tests.support.emergencies import PROCEDURES

_PROCEDURE = PROCEDURES["Every full node is lost"]
_AFTERWARDS = PROCEDURES["After a recovery"]


async def until_receipt_is_current(machine: Machine) -> None:
    """Wait for a receipt that is newer than every file. The cluster must get it without being asked."""
    async with machine.connect() as client:
        newest_ms = max([entry.stored_ms async for entry in client.keys("")])

    async def is_current() -> bool:
        vaults = (await machine.status()).vaults
        return vaults.restorable and bool(vaults.receipts) and not vaults.newer and vaults.until_ms >= newest_ms

    await until("the vault's receipt is current", is_current)
    say(await machine.dfs("status"))


async def restore(cluster: Cluster) -> None:
    new = cluster.spare[0]
    cluster.diary.begin(Trouble(REBUILDING))
    (block,) = _PROCEDURE.blocks
    for command in block:
        await new.type(command, cluster.sheet.read_text(), VAULT=cluster.vault.address)
    await new.start()  # with the Debian package, the command does this

    async def reaches_vault() -> bool:
        return any(peer.role == "vault" and peer.liveness == "up" for peer in (await new.status()).peers)

    await until("the new node reaches the vault", reaches_vault)


async def rebuild(cluster: Cluster, backups: Backups) -> None:
    """Take the steps after a restore that apply to a cluster without operators, which was not stolen."""
    new, *others = cluster.spare
    for machine in others:
        if not machine.is_up:  # in a resumed run, it may have joined already
            await join(machine, new)
    await backups.store_papers(new)

    async def misses_nothing() -> bool:
        done = await new.attempt("dfs-core", "recovery", "missing")
        return "nothing is missing" in done.stdout + done.stderr

    # Until then, the node has the vault's snapshots unpacked, with the traces of purged files.
    await until("the vault is checked, and nothing is missing", misses_nothing)
    ((lift,),) = _AFTERWARDS.blocks
    await new.type(f"{lift} --yes")  # the owner takes the open steps later
    await until_healthy(new, 3 * PATIENCE_S)
    cluster.diary.end(Trouble(REBUILDING))
    say(await new.dfs("health"))
