"""Mail alerts from a node that runs as a service. msmtp delivers them to a test server."""

import asyncio
import subprocess
import sys
from email import message_from_string

from tests.support.mail_server import MailServer
from tests.support.programs import place_of

# Sends an alert. It is run with no new privileges, like a node under systemd's `NoNewPrivileges=yes`.
AS_SERVICE = """
import asyncio, sys
from dfs_core.server.alerts import delivery
delivery.TIMEOUT_S = float(sys.argv[2])
print(asyncio.run(delivery.send("mail", sys.argv[1], "text", is_good=True, cluster="home")))
"""


setpriv = place_of("setpriv")
msmtp = place_of("msmtp")


def from_service(setpriv: str, command: str, timeout_s: float = 5.0) -> str:
    """Send a mail with `command` as a service would. Return the error, or an empty string on success."""
    line = [setpriv, "--no-new-privs", sys.executable, "-c", AS_SERVICE, command, str(timeout_s)]
    return subprocess.run(line, capture_output=True, text=True, check=True).stdout.strip()


def test_a_service_reports_why_a_mail_command_may_have_failed(setpriv):
    """Without privileges, Exim exits with an error and Postfix retries forever."""
    assert "add the plain mail address" in from_service(setpriv, "false")
    error = from_service(setpriv, "sleep 60", timeout_s=0.1)
    assert "no response" in error and "add the plain mail address" in error


async def test_a_service_can_use_msmtp(setpriv, msmtp):
    receiver = MailServer()
    async with await asyncio.start_server(receiver.talk, "127.0.0.1", 0) as server:
        host, port = server.sockets[0].getsockname()
        options = f"--host={host} --port={port} --from=dfs@example.com"
        command = f'(echo "Subject: $DFS_ALERT"; echo; cat) | {msmtp} {options} you@example.com'
        assert not await asyncio.to_thread(from_service, setpriv, command)
    assert message_from_string(receiver.got)["subject"] == "dfs: text"
