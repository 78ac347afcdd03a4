"""Send one alert to one receiver: a webhook, an ntfy topic, a mail address, a command such as `mail`, or a heartbeat.

Delivery times out after TIMEOUT_S. Addresses and commands may contain secrets, so error messages must never include
them.

A node started by `service install` runs with NoNewPrivileges (`no_new_privs` in the Linux documentation), so its
commands cannot use setuid or setgid programs such as Postfix's `postdrop`, Exim or OpenSMTPD's `sendmail`. Sending by
SMTP needs no such program.
"""

from __future__ import annotations

import asyncio
import importlib
import os
import re
import shlex
import shutil
import signal
import socket
import tempfile
from base64 import b64encode
from contextlib import suppress
from email.header import Header
from email.message import EmailMessage
from email.utils import formatdate, make_msgid
from itertools import pairwise
from pathlib import Path
from typing import IO, Any
from urllib.parse import parse_qs, unquote_to_bytes, urlsplit

from dfs_core.disk.whole_files import read_whole_text
from dfs_core.errors import InvalidInput
from dfs_core.model.alerts import STILL_WRONG
from dfs_core.util.service_words import BODY_BYTES_MAX, quoted, refusal_of, secrets_in

KINDS = ("webhook", "ntfy", "mail", "heartbeat")
TIMEOUT_S = 45.0  # long, because a receiver that responds too late has the message, and gets it again
CONNECT_TIMEOUT_S = 15.0  # another node may have a way to the receiver
ADDRESS_CHARS_MAX = 2000
TEXT_BYTES_MAX = 1500  # ntfy accepts 4096 bytes, Discord 2000 characters
NTFY = "https://ntfy.sh/"
PUBLIC_TOPIC_CHARS_MIN = 16  # without credentials, the name of a topic is its only protection
SMTP = ("localhost", 25)  # the mail server of this machine

_ERROR_LINES = 3  # of a failed command; msmtp gives the server's reason in the last but one
_NO_SUCH_CHECK = b"OK (not found)"  # the response of healthchecks.io, with the status 200
_MAILBOX = re.compile(r"[A-Za-z0-9_.+=-]+@[A-Za-z0-9.-]+")
_TOPIC = re.compile(r"[-_A-Za-z0-9]{1,64}")  # `topicRegex` in ntfy's server/server.go
# `DefaultDisallowedTopics` in ntfy's server/config.go
_RESERVED_TOPICS = {"docs", "static", "file", "app", "metrics", "account", "settings", "signup", "login", "v1"}
# Hosts of Microsoft Teams workflows. The older `webhook.office.com` reads `text` instead of a card.
_WORKFLOWS = re.compile(r".+\.logic\.azure\.(com|us|cn)|(.+\.)?api\.(powerplatform|powerautomate)\.com")


def checked_address(kind: str, address: str) -> str:
    """Validate a receiver's address and return it, with a bare ntfy topic expanded to a URL.

    Raises InvalidInput if `kind` is unknown, the address is malformed, or a topic on the public server is too short.
    """
    if kind not in KINDS:
        raise InvalidInput(f"the kind of receiver must be one of {', '.join(KINDS)}, not {kind!r}")
    address = address.strip()
    if not address or len(address) > ADDRESS_CHARS_MAX or not address.isprintable():
        raise InvalidInput(f"a receiver's address must have 1 to {ADDRESS_CHARS_MAX} printable characters")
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
        raise InvalidInput(f"the address of this {kind} receiver must look like {example}")
    if kind == "ntfy":
        topic = url.path.rpartition("/")[2]
        if not _TOPIC.fullmatch(topic) or topic in _RESERVED_TOPICS:
            used = f"; {topic!r} is reserved by ntfy" if topic in _RESERVED_TOPICS else ""
            raise InvalidInput(f"an ntfy topic must have 1 to 64 letters (A to Z), digits, '-' or '_'{used}")
        is_public = url.hostname == "ntfy.sh" and not url.password
        if is_public and len(topic) < PUBLIC_TOPIC_CHARS_MIN:
            raise InvalidInput(
                "anybody who guesses this topic could read the alerts on the public server ntfy.sh: use a random name"
                f" of at least {PUBLIC_TOPIC_CHARS_MIN} characters, such as the output of 'openssl rand -hex 16'"
            )
    return address


def _checked_command(command: str) -> str:
    try:
        words = shlex.split(command)
    except ValueError as error:
        raise InvalidInput(f"cannot parse the mail command: {str(error).lower()}") from None
    if _MAILBOX.fullmatch(command):
        return command
    is_user = re.fullmatch(r"[\w.-]+", command) and not shutil.which(command)  # such as root
    has_addresses = "@" in words[0] and (len(words) == 1 or not {"/", "="} & set(words[0]))
    if is_user or has_addresses or command.endswith(">"):  # the last as in: Name <you@example.org>
        raise InvalidInput(
            "invalid mail address: give one plain address, like you@example.org or root@localhost, or a command that"
            " sends mail"
        )
    return command


def without_secrets(kind: str, address: str) -> str:
    """Return the part of an address that is safe to show: a URL's host, a mail domain, or a command's program."""
    if kind == "mail":
        if _MAILBOX.fullmatch(address):
            return f"…@{address.partition('@')[2]}"
        program = shlex.split(address)[0]
        return "a command" if "=" in program else f"{Path(program).name} …"
    url = urlsplit(address)
    host = f"[{url.hostname}]" if ":" in (url.hostname or "") else url.hostname
    return f"{url.scheme}://{host}{f':{url.port}' if url.port else ''}/…"


async def send(kind: str, address: str, text: str, *, is_good: bool, cluster: str) -> str:
    """Deliver `text`, whose first line is the title. Return an error message, or "" on success."""
    title = _title(text)
    try:
        async with asyncio.timeout(TIMEOUT_S):
            if kind == "mail" and _MAILBOX.fullmatch(address):
                return await asyncio.to_thread(_mail, address, text, title)
            if kind == "mail":
                error = await _run(address, text, title)
                return error and error + _privileges_hint()
            if kind == "heartbeat":  # before its version 2, Uptime Kuma accepts only GET
                return await _request("GET", address, {})
            if kind == "webhook":
                content = webhook_content(address, f"dfs: {text}", is_good=is_good, cluster=cluster)
                return await _request("POST", address, {}, json=content)
            headers = {
                "Title": Header(title[:150], "utf-8" if not title.isascii() else "ascii", 10_000).encode(),
                "Priority": "default" if is_good else "high",
                "Tags": "white_check_mark" if is_good else "warning",
            }
            return await _request("POST", address, headers, data=text.encode())
    except TimeoutError:
        return f"no response within {TIMEOUT_S:.0f} s{_privileges_hint() if kind == 'mail' else ''}"


def _title(text: str) -> str:
    """Return the subject of a message. An inbox shows nothing else, so it must not read as an all-clear by mistake."""
    first, _, rest = text.partition("\n")
    return f"dfs: {first} (other problems remain)" if STILL_WRONG in rest else f"dfs: {first}"


def webhook_content(address: str, text: str, *, is_good: bool, cluster: str) -> dict[str, Any]:
    """Build the JSON body for a webhook.

    Slack and Mattermost read `text`, Discord reads `content`, Gotify reads `message`, and Teams workflows read a card.
    Slack ignores unknown fields (issue 708 of hastic-server), but Google Chat rejects them (issue 175 of
    Setup-Manager). The card follows "Create incoming webhooks with Workflows for Microsoft Teams"
    (support.microsoft.com).
    """
    url = urlsplit(address)
    host = url.hostname or ""
    if host == "chat.googleapis.com":
        return {"text": text}
    content: dict[str, Any] = {"text": text, "content": text, "message": text, "cluster": cluster, "good": is_good}
    # Gotify's app makes no sound below 4, and the default is 0. Other services use this field differently.
    if url.path.rstrip("/").endswith("/message") and "token" in parse_qs(url.query):
        content["priority"] = 4 if is_good else 8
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


async def _request(method: str, address: str, headers: dict[str, str], **body: Any) -> str:
    http = await asyncio.to_thread(importlib.import_module, "aiohttp")  # slow to import, and rarely needed
    timeout = http.ClientTimeout(connect=CONNECT_TIMEOUT_S)
    url, secrets = urlsplit(address), secrets_in(address)
    if url.username or url.password:  # aiohttp would encode them as Latin-1
        login = b64encode(unquote_to_bytes(f"{url.username}:{url.password or ''}")).decode()
        headers = {**headers, "Authorization": f"Basic {login}"}
        address = url._replace(netloc=url.netloc.rpartition("@")[2]).geturl()
        secrets.add(login)
    try:
        async with (
            http.ClientSession(trust_env=True, timeout=timeout) as client,
            client.request(method, address, headers=headers, allow_redirects=False, **body) as answer,
        ):
            if answer.status >= 300:
                return f"the server responded with {await refusal_of(answer, secrets)}"
            is_heartbeat = method == "GET"
            if is_heartbeat and await answer.content.read(len(_NO_SUCH_CHECK)) == _NO_SUCH_CHECK:
                return "the service has no check with this address: remove the receiver, and add the right address"
            return ""
    except http.ClientConnectorError as error:
        return f"no connection: {error.os_error.strerror or type(error.os_error).__name__}"
    except (http.ClientError, ValueError, OSError) as error:  # their messages may contain the address
        return f"no response: {type(error).__name__}"


def _mail(address: str, text: str, title: str) -> str:
    """Send a message through the local mail server. Return an error message, or "". Does blocking I/O."""
    import smtplib  # most nodes never need it

    host = socket.gethostname()
    message = EmailMessage()
    message["Subject"], message["From"], message["To"] = title, f"dfs@{host}", address
    message["Date"], message["Message-ID"] = formatdate(), make_msgid(domain=host)
    reason: bytes | str
    message.set_content(text, cte="quoted-printable")  # accepted by every server, even without 8BITMIME
    try:
        with smtplib.SMTP(*SMTP, local_hostname=host, timeout=TIMEOUT_S) as server:
            server.send_message(message)
    except smtplib.SMTPRecipientsRefused as error:
        ((code, reason),) = error.recipients.values()
    except smtplib.SMTPResponseException as error:
        code, reason = error.smtp_code, error.smtp_error
    except TimeoutError:
        raise
    except OSError as error:  # includes the remaining smtplib errors
        why = error.strerror or type(error).__name__
        return f"cannot reach a mail server on this machine ({why}): use a command that sends mail instead"
    else:
        return ""
    detail = reason.decode(errors="replace") if isinstance(reason, bytes) else reason
    return f"the local mail server rejected the message: {code} {quoted(detail, [address])}"


def _privileges_hint() -> str:
    """Return a hint to append to a command's error if this process runs with NoNewPrivileges, otherwise ""."""
    try:
        is_limited = "NoNewPrivs:\t1" in read_whole_text(Path("/proc/self/status"))
    except OSError:  # the file exists only on Linux
        return ""
    if not is_limited:
        return ""
    return (
        ". When dfs runs as a service, a 'mail' command cannot use Postfix or Exim: add the plain mail address instead"
    )


# The command is passed in the environment, which only this user can read; every user can read process arguments.
_SHELL = 'dfs_command=$DFS_COMMAND; unset DFS_COMMAND; eval "$dfs_command"'


async def _run(command: str, text: str, title: str) -> str:
    """Run `command` with `text` on stdin and `title` in DFS_ALERT. Return an error message, or "" on success."""
    with _error_file() as errors:
        code = await _exit_code(command, text, title, errors)
        if code == 0:
            return ""
        errors.seek(max(0, errors.seek(0, os.SEEK_END) - BODY_BYTES_MAX))
        lines = errors.read(BODY_BYTES_MAX).decode(errors="replace").strip().splitlines()
    reason = quoted(" ".join(lines[-_ERROR_LINES:]), _arguments(command))
    return f"the command failed with exit code {code}" + (f": {reason}" if reason else "")


def _error_file() -> IO[bytes]:
    """Return a file for a command's error output. A pipe would be kept open by a child that goes on delivering."""
    try:
        return tempfile.TemporaryFile()
    except OSError:  # the alert may be about the full disk
        return Path(os.devnull).open("r+b")


def _arguments(command: str) -> set[str]:
    """Return the words of `command` and their parts, except the programs. An error may echo a password."""
    pairs = pairwise(["|", *shlex.split(command)])
    words = [word for before, word in pairs if before not in ("|", "&&", "||", ";") or "=" in word]
    values = {word[found.end() :] for word in words for found in re.finditer("[=:]", word)}
    return {*words, *values, *(part for word in words for part in re.split(r"[\s=:@/,;&?()]", word))}


async def _exit_code(command: str, text: str, title: str, errors: IO[bytes]) -> int:
    text = re.sub("^~", " ~", text, flags=re.MULTILINE)  # some versions of `mail` execute a line that starts with ~
    readable, writable = os.pipe()
    try:
        try:
            os.write(writable, f"{text}\n".encode())  # fits in the pipe; written first, as the command may exit early
        finally:
            os.close(writable)
        process = await asyncio.create_subprocess_shell(
            _SHELL,
            stdin=readable,
            stdout=asyncio.subprocess.DEVNULL,
            stderr=errors,
            start_new_session=True,
            env={**os.environ, "DFS_ALERT": title, "DFS_COMMAND": command},
        )
    finally:
        os.close(readable)
    try:
        return await process.wait()
    except BaseException:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        await process.wait()
        raise
