"""`dfs-core autolock`: encrypt a full node's keys and catalog, so that a stolen machine reveals nothing."""

from __future__ import annotations

import click


@click.group()
def autolock() -> None:
    """Encrypt this machine's full node, so that it reveals nothing once it is switched off and taken away.

    After a reboot, another node of the cluster unlocks it. The recovery sheet always does.
    """
