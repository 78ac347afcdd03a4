"""What a machine does for the shared address, and how keepalived asks its node whether it should have the address."""

from __future__ import annotations

HOLDER = "holder"  # the machine has the address
STANDBY = "standby"  # keepalived runs there, and it could serve the devices

# The two questions of keepalived, as paths of HTTP requests. The status 200 means yes.
SERVES = "/{address}/serves"  # if not, the machine must not have the address
PREFERRED = "/{address}/preferred"  # if not, it has the address only if no preferred machine wants it
# This header of a question names keepalived's interface. A configuration that 0.15.0 has written lacks it.
INTERFACE_HEADER = "Interface:"

CONFIG_FILE = "/etc/dfs/keepalived.conf"


def check_socket(cluster: str) -> str:
    """Return the name of the abstract Unix socket on which a node of `cluster` responds. Installed files contain it."""
    return f"dfs-address-{cluster[:16]}"
