"""Sends one message to one receiver: a webhook, an ntfy topic, a mail address, or a command such as `mail`.

A receiver that hangs is given up after some seconds. Addresses and commands may contain secrets, so errors never do.

A node that `service install` starts has NoNewPrivileges, so its commands cannot use programs that need setuid or setgid
(`no_new_privs` in the Linux documentation): Postfix's `postdrop`, Exim, OpenSMTPD's `sendmail`. SMTP needs neither.
"""

from __future__ import annotations

import asyncio
import importlib
import os
import re
import shlex
import signal
import socket
from collections.abc import Callable
from contextlib import suppress
from email.header import Header
from email.message import EmailMessage
from email.utils import formatdate, make_msgid
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from dfs_core.errors import InvalidInput

if TYPE_CHECKING:
    import aiohttp

KINDS = ("webhook", "ntfy", "mail")
TIMEOUT_S = 15.0
ADDRESS_LETTERS_MAX = 2000
TEXT_LETTERS_MAX = 1500  # ntfy takes 4096 bytes, Discord 2000 letters
NTFY = "https://ntfy.sh/"
SMTP = ("localhost", 25)  # the mail server of this machine

_MAILBOX = re.compile(r"[A-Za-z0-9_.+=-]+@[A-Za-z0-9.-]+")
_TOPIC = re.compile(r"[-_A-Za-z0-9]{1,64}")  # `topicRegex` in ntfy's server/server.go
# `DefaultDisallowedTopics` in ntfy's server/config.go
_NO_TOPICS = {"docs", "static", "file", "app", "metrics", "account", "settings", "signup", "login", "v1"}
# Where workflows of Microsoft Teams receive requests. The older `webhook.office.com` reads `text`.
_WORKFLOWS = re.compile(r".+\.logic\.azure\.(com|us|cn)|(.+\.)?api\.(powerplatform|powerautomate)\.com")


def checked_address(kind: str, address: str) -> str:
    """The complete address. InvalidInput: it cannot work."""
    if kind not in KINDS:
        raise InvalidInput(f"a receiver is {', '.join(KINDS)}; not {kind!r}")
    address = address.strip()
    if not address or len(address) > ADDRESS_LETTERS_MAX or not address.isprintable():
        raise InvalidInput(f"the address of a receiver has 1 to {ADDRESS_LETTERS_MAX} visible letters")
    if kind == "mail":
        return _checked_command(address)
    if kind == "ntfy" and "/" not in address and " " not in address:
        address = NTFY + address
    try:
        url = urlsplit(address)
        complete = url.scheme in ("http", "https") and bool(url.hostname) and url.port != 0 and " " not in address
    except ValueError:
        complete = False
    if not complete:
        example = "https://ntfy.sh/TOPIC, or only TOPIC" if kind == "ntfy" else "https://HOST/…"
        raise InvalidInput(f"the address of this {kind} must be like {example}")
    if kind == "ntfy":
        topic = url.path.rpartition("/")[2]
        if not _TOPIC.fullmatch(topic) or topic in _NO_TOPICS:
            used = f", and not {topic!r}, which ntfy uses itself" if topic in _NO_TOPICS else ""
            raise InvalidInput(f"a topic of ntfy has 1 to 64 letters of A to Z, digits, '-' or '_'{used}")
    return address


def _checked_command(command: str) -> str:
    try:
        words = shlex.split(command)
    except ValueError as error:
        raise InvalidInput(f"the command cannot be read: {str(error).lower()}") from None
    if len(words) == 1 and "@" in words[0] and not _MAILBOX.fullmatch(command):
        raise InvalidInput("this is neither a mail address nor a command that sends mail")
    return command


def without_secrets(kind: str, address: str) -> str:
    """What people may see of an address: the host of a URL, the program of a command."""
    if kind == "mail":
        if _MAILBOX.fullmatch(address):
            return f"…@{address.partition('@')[2]}"
        program = shlex.split(address)[0]
        return "a command" if "=" in program else f"{Path(program).name} …"
    url = urlsplit(address)
    host = f"[{url.hostname}]" if ":" in (url.hostname or "") else url.hostname
    return f"{url.scheme}://{host}{f':{url.port}' if url.port else ''}/…"


async def send(kind: str, address: str, text: str, *, is_good: bool, cluster: str) -> str:
    """Deliver `text`, whose first line is the title. Returns why it failed; empty if it was delivered."""
    title = f"dfs: {text.splitlines()[0]}"
    try:
        async with asyncio.timeout(TIMEOUT_S):
            if kind == "mail" and _MAILBOX.fullmatch(address):
                return await asyncio.to_thread(_mail, address, text, title)
            if kind == "mail":
                error = await _run(address, text, title)
                return error and error + _about_rights()
            if kind == "webhook":
                content = webhook_content(address, f"dfs: {text}", is_good=is_good, cluster=cluster)
                return await _post(address, lambda client: client.post(address, json=content, allow_redirects=False))
            headers = {
                "Title": Header(title[:150], "utf-8" if not title.isascii() else "ascii", 10_000).encode(),
                "Priority": "default" if is_good else "high",
                "Tags": "white_check_mark" if is_good else "warning",
            }
            data = text.encode()
            return await _post(
                address, lambda client: client.post(address, data=data, headers=headers, allow_redirects=False)
            )
    except TimeoutError:
        return f"no answer within {TIMEOUT_S:.0f} s{_about_rights() if kind == 'mail' else ''}"


def webhook_content(address: str, text: str, *, is_good: bool, cluster: str) -> dict[str, Any]:
    """What a webhook gets. Slack and Mattermost read `text`, Discord `content`, and workflows of Teams a card.

    Slack ignores other fields (issue 708 of hastic-server), and Google Chat refuses them (issue 175 of Setup-Manager).
    The card is that of "Create incoming webhooks with Workflows for Microsoft Teams" (support.microsoft.com).
    """
    host = urlsplit(address).hostname or ""
    if host == "chat.googleapis.com":
        return {"text": text}
    content: dict[str, Any] = {"text": text, "content": text, "cluster": cluster, "good": is_good}
    if _WORKFLOWS.fullmatch(host):
        card = {
            "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
            "type": "AdaptiveCard",
            "version": "1.2",
            "body": [{"type": "TextBlock", "text": line, "wrap": True} for line in text.splitlines()],
        }
        attachment = {"contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": None, "content": card}
        content |= {"type": "message", "attachments": [attachment]}
    return content


async def _post(address: str, request: Callable[[aiohttp.ClientSession], aiohttp.client._RequestContextManager]) -> str:
    http = await asyncio.to_thread(importlib.import_module, "aiohttp")  # takes a while, and most nodes never need it
    try:
        async with http.ClientSession(trust_env=True) as client, request(client) as answer:
            return "" if answer.status < 300 else f"it answers with HTTP status {answer.status}"
    except http.ClientConnectorError as error:
        return f"no connection: {error.os_error.strerror or type(error.os_error).__name__}"
    except (http.ClientError, ValueError, OSError) as error:  # their texts may contain the address
        return f"no answer: {type(error).__name__}"


def _mail(address: str, text: str, title: str) -> str:
    """Hand a message to the mail server of this machine. Blocks."""
    import smtplib  # most nodes never need it

    host = socket.gethostname()
    message = EmailMessage()
    message["Subject"], message["From"], message["To"] = title, f"dfs@{host}", address
    message["Date"], message["Message-ID"] = formatdate(), make_msgid(domain=host)
    reason: bytes | str
    message.set_content(text, cte="quoted-printable")  # every server takes it, also one without 8BITMIME
    try:
        with smtplib.SMTP(*SMTP, local_hostname=host, timeout=TIMEOUT_S) as server:
            server.send_message(message)
    except smtplib.SMTPRecipientsRefused as error:
        ((code, reason),) = error.recipients.values()
    except smtplib.SMTPResponseException as error:
        code, reason = error.smtp_code, error.smtp_error
    except TimeoutError:
        raise
    except OSError as error:  # also the other errors of smtplib
        why = error.strerror or type(error).__name__
        return f"no mail server answers on this machine ({why}): give a command that sends the mail"
    else:
        return ""
    said = reason.decode(errors="replace") if isinstance(reason, bytes) else reason
    return f"the mail server of this machine refuses it: {code} {' '.join(said.replace(address, '…').split())}"


def _about_rights() -> str:
    """Why a command may have failed, if this process can gain no rights."""
    try:
        is_limited = "NoNewPrivs:\t1" in Path("/proc/self/status").read_text()
    except OSError:  # only Linux has it
        return ""
    if not is_limited:
        return ""
    return ". As a service, dfs cannot use a 'mail' that needs Postfix or Exim: add only the address instead"


# Everybody on the machine can read the arguments of a process, and only this user its environment.
_SHELL = 'dfs_command=$DFS_COMMAND; unset DFS_COMMAND; eval "$dfs_command"'


async def _run(command: str, text: str, title: str) -> str:
    """The command gets the text as its input, and the title as DFS_ALERT."""
    text = re.sub("^~", " ~", text, flags=re.MULTILINE)  # some kinds of `mail` carry out what follows a ~
    readable, writable = os.pipe()
    try:
        try:
            os.write(writable, f"{text}\n".encode())  # fits: a command that reads nothing may end at any moment
        finally:
            os.close(writable)
        process = await asyncio.create_subprocess_shell(
            _SHELL,
            stdin=readable,
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.DEVNULL,  # it may repeat a password of the command
            start_new_session=True,
            env={**os.environ, "DFS_ALERT": title, "DFS_COMMAND": command},
        )
    finally:
        os.close(readable)
    try:
        await process.wait()
    except BaseException:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        await process.wait()
        raise
    return "" if process.returncode == 0 else f"it ended with exit code {process.returncode}"
