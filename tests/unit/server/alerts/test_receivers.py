"""Alerts use the formats that mail servers, ntfy, Slack and Teams document.

See also `tests/process/server/alerts/test_mail.py`.
"""

import asyncio
import json
import re
import shlex
from base64 import b64encode
from collections.abc import AsyncIterator
from email import message_from_string, policy
from email.header import decode_header, make_header

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from dfs_core.encoding.alert_messages import AlertBook, AlertSent, Receiver
from dfs_core.errors import InvalidInput, NotFound
from dfs_core.server.alerts import delivery, requests
from dfs_core.server.alerts.delivery import checked_address, send, without_secrets
from dfs_core.server.alerts.receivers import SENT_MAX, merged
from tests.support.mail_server import MailServer
from tests.world import World

TEXT = "LOST: 3 files of Jürgen\nwhy"
SECRET = "s3cr3t"


class Inbox:
    """A server that notes each request, and answers with `status`, or never if that is 0."""

    def __init__(self) -> None:
        self.got: list[tuple[str, dict[str, str], str]] = []
        self.methods: dict[str, str] = {}  # by path
        self.status, self.url = 200, ""
        self.body, self.delay_s = "OK", 0.0

    async def take(self, request: web.BaseRequest) -> web.Response:
        self.got.append((request.path, dict(request.headers), await request.text()))
        self.methods[request.path] = request.method
        if not self.status:
            await asyncio.Event().wait()
        await asyncio.sleep(self.delay_s)
        return web.Response(status=self.status, text=self.body)


@pytest.fixture
async def inbox() -> AsyncIterator[Inbox]:
    made = Inbox()
    async with RawTestServer(made.take) as server:
        made.url = str(server.make_url(f"/{SECRET}"))
        yield made


@pytest.fixture
async def client(tmp_path):
    async with World.running(tmp_path) as world:
        yield world.client


@pytest.mark.real_time  # runs a command
async def test_each_kind_of_receiver_gets_a_message_and_no_secret_is_shown(client, inbox, tmp_path, monkeypatch):
    hook = await client.add_alert("webhook", inbox.url)
    topic = await client.add_alert("ntfy", inbox.url)
    place = shlex.quote(str(tmp_path))
    arguments = f"(cat /proc/$$/cmdline || ps -o args= -p $$) >{place}/arguments"
    mail = await client.add_alert("mail", f'(echo "$DFS_ALERT"; cat) >{place}/mail; {arguments} # {SECRET}')
    assert hook.id == (await client.add_alert("webhook", inbox.url)).id, "it is told once"
    inbox.status = 202  # as a workflow of Teams answers
    assert [each.error for each in await client.try_alerts()] == ["", "", ""]
    posted = {headers.get("Title", ""): text for _, headers, text in inbox.got}
    assert posted.pop(f"dfs: {requests.TEST}").startswith(f"{requests.TEST}\nsent by "), "ntfy"
    assert requests.TEST in json.loads(posted.pop(""))["text"], "the webhook"
    assert (tmp_path / "mail").read_text().splitlines()[:2] == [f"dfs: {requests.TEST}", requests.TEST]
    heartbeat = await client.add_alert("heartbeat", f"{inbox.url}/ping")
    assert [each.error for each in await client.try_alerts(heartbeat.id)] == [""]
    assert inbox.methods[f"/{SECRET}/ping"] == "GET", "Uptime Kuma 1 accepts no other"
    inbox.status, inbox.body = 200, "OK (not found)"
    assert "no check with this address" in (await client.try_alerts(heartbeat.id))[0].error
    assert SECRET not in str(await client.alerts()) + str([hook, topic, mail])
    seen = (tmp_path / "arguments").read_text()
    assert "sh" in seen and SECRET not in seen, "everybody on the machine can read them"
    for inbox.status, timeout_s, why in ((500, 60.0, "HTTP status 500"), (0, 0.2, "no response within")):
        monkeypatch.setattr(delivery, "TIMEOUT_S", timeout_s)
        (tried,) = await client.try_alerts(hook.id)
        assert why in tried.error and SECRET not in tried.error
    await client.remove_alert(hook.id)
    assert {each.kind for each in (await client.alerts()).receivers} == {"ntfy", "mail", "heartbeat"}
    with pytest.raises(NotFound):
        await client.try_alerts(hook.id)


@pytest.mark.parametrize("kind", ["webhook", "ntfy", "heartbeat"])
@pytest.mark.parametrize(
    ("body", "shown"),
    [
        ("channel_is_archived", "channel_is_archived"),
        ('{"error": "Unauthorized", "errorDescription": "no valid token"}', "no valid token"),
        ('{"error": {"code": 429, "message": "over the limit"}}', "over the limit"),
        ("<html><head><title>Blocked &amp; logged</title></head><body>a page</body></html>", "Blocked & logged"),
        (f"no /{SECRET} for p@ssword\n\x1b[2Jor t0ken", "no /… for … \\x1b[2Jor …"),
        ("x" * 100_000, "x" * 199 + "…"),
    ],
    ids=["text", "JSON", "nested", "HTML", "secrets", "long"],
)
async def test_the_refusal_of_a_server_is_quoted_without_secrets(inbox, kind, body, shown):
    inbox.status, inbox.body = 403, body
    address = inbox.url.replace("//", "//me:p%40ssword@") + "?key=t0ken"
    error = await send(kind, address, TEXT, is_good=False, cluster="home")
    assert error == f"the server responded with HTTP status 403: {shown}"


@pytest.mark.real_time  # runs a command
@pytest.mark.parametrize(
    ("command", "shown"),
    [
        ("sh -c 'echo \"$0\": 535 denied, $1 $2 >&2; exit 77' x --password=hunter2 me:s3cr3t", "77: x: 535 "),
        ("cat | no-such-mailer --password=hunter2", "no-such-mailer: .*not found"),
    ],
)
async def test_the_error_of_a_mail_command_is_quoted_without_its_arguments(command, shown):
    error = await send("mail", command, TEXT, is_good=False, cluster="home")
    assert re.search(shown, error) and "hunter2" not in error and SECRET not in error


@pytest.mark.parametrize("password", ["5€ü", "5%E2%82%AC%C3%BC"])
async def test_a_password_is_sent_as_utf8(inbox, password):
    assert not await send("ntfy", inbox.url.replace("//", f"//me:{password}@"), TEXT, is_good=False, cluster="home")
    ((_, headers, _),) = inbox.got
    assert headers["Authorization"] == f"Basic {b64encode('me:5€ü'.encode()).decode()}"


@pytest.mark.parametrize(("is_good", "priority"), [(False, 8), (True, 4)])
def test_gotify_gets_a_priority_at_which_its_app_makes_a_sound(is_good, priority):
    for address in ("https://h/message?token=A1", "https://h/gotify/message/?a=b&token=A1"):
        assert delivery.webhook_content(address, TEXT, is_good=is_good, cluster="home")["priority"] == priority


async def test_a_slow_receiver_counts_as_told(client, inbox):
    await client.add_alert("webhook", inbox.url)
    inbox.delay_s = 40.0
    assert [each.error for each in await client.try_alerts()] == [""]


@pytest.mark.real_time  # runs a command
async def test_the_mail_command_does_not_execute_the_text_and_need_not_read_it(tmp_path):
    """Some kinds of `mail` run what follows `~!` at the beginning of a line."""
    text = "why\n~!touch x\n~"
    assert not await send("mail", f"cat >{shlex.quote(str(tmp_path))}/mail", text, is_good=True, cluster="home")
    assert (tmp_path / "mail").read_text() == "why\n ~!touch x\n ~\n"
    for _ in range(40):
        assert not await send("mail", "true", text, is_good=True, cluster="home")


@pytest.mark.parametrize(
    ("kind", "address"),
    [
        ("webhook", "hooks.example.com/x"),
        ("webhook", "http://"),
        ("webhook", "file:///etc/passwd"),
        ("webhook", "https://h:99999/"),
        ("ntfy", "https://ntfy.sh/"),
        ("mail", "/you@example.com"),
        ("mail", "mail 'you"),
        ("mail", " "),
        *(("mail", each) for each in ("root", "Me <a@example.org>", "a@example.org, b@example.org", "a@b.org c@d.org")),
        ("pager", "x"),
        ("webhook", f"https://h/{'x' * 5000}"),
        *(("ntfy", topic) for topic in ("my.topic", "über", "x" * 65, "docs", "v1", "https://h/a/", "a b")),
    ],
)
def test_an_address_that_cannot_work_is_refused(kind, address):
    with pytest.raises(InvalidInput):
        checked_address(kind, address)


def test_a_short_topic_on_the_public_server_needs_credentials():
    for address in ("home", "x" * 15, "https://ntfy.sh/home", "http://NTFY.sh:80/home"):
        with pytest.raises(InvalidInput, match="anybody who guesses"):
            checked_address("ntfy", address)
    assert checked_address("ntfy", "x" * 16) == f"https://ntfy.sh/{'x' * 16}"
    for address in ("https://:token@ntfy.sh/home", "https://ntfy.example.com/home"):
        assert checked_address("ntfy", address) == address


@pytest.mark.real_time  # smtplib blocks a thread
async def test_an_address_gets_its_mail_through_the_mail_server_of_this_machine(monkeypatch):
    mail_server = MailServer()
    assert checked_address("mail", "you@example.com") == "you@example.com"
    assert without_secrets("mail", "you@example.com") == "…@example.com"
    async with await asyncio.start_server(mail_server.talk, "127.0.0.1", 0) as server:
        monkeypatch.setattr(delivery, "SMTP", server.sockets[0].getsockname())
        assert not await send("mail", "you@example.com", TEXT, is_good=False, cluster="home")
        mail_server.refuses = "550 5.7.1 <you@example.com>: Relay access denied"
        refusal = await send("mail", "you@example.com", TEXT, is_good=False, cluster="home")
    assert refusal.endswith("rejected the message: 550 5.7.1 <…>: Relay access denied")
    mail = message_from_string(mail_server.got, policy=policy.default)
    assert (mail["to"], mail["subject"]) == ("you@example.com", "dfs: LOST: 3 files of Jürgen")
    assert mail.get_content().splitlines() == TEXT.splitlines()


async def test_without_a_mail_server_delivery_fails(monkeypatch):
    async with await asyncio.start_server(lambda *_: None, "127.0.0.1", 0) as server:
        place = server.sockets[0].getsockname()
    monkeypatch.setattr(delivery, "SMTP", place)
    assert "cannot reach a mail server" in await send("mail", "you@example.com", "x", is_good=True, cluster="home")


async def test_ntfy_gets_a_title_that_it_can_decode(inbox):
    """Its server decodes headers as Go's `mime.WordDecoder` does, and takes at most 4096 bytes. Not tried with it."""
    assert not await send("ntfy", checked_address("ntfy", inbox.url), TEXT, is_good=False, cluster="home")
    ((path, headers, body),) = inbox.got
    assert (path, body, headers["Priority"]) == (f"/{SECRET}", TEXT, "high")
    assert headers["Title"].isascii()
    assert str(make_header(decode_header(headers["Title"]))) == "dfs: LOST: 3 files of Jürgen"


async def test_a_title_is_no_all_clear_while_something_is_wrong(inbox):
    text = "the cluster is HEALTHY again\nstill wrong: offsite cannot be reached"
    assert not await send("ntfy", inbox.url, text, is_good=False, cluster="home")
    ((_, headers, _),) = inbox.got
    assert headers["Title"] == "dfs: the cluster is HEALTHY again (other problems remain)"


def test_a_workflow_of_teams_gets_a_card():
    """Tested against the documented format, not with Teams."""
    said = f"dfs: {TEXT}"
    cards = [
        delivery.webhook_content(f"https://{host}/workflows/1/triggers", said, is_good=False, cluster="home")
        for host in (
            "prod-01.westeurope.logic.azure.com:443",
            "default0a1b.c2.environment.api.powerplatform.com:443",
            "api.powerautomate.com",
        )
    ]
    message = cards[0]
    assert cards == [message] * 3
    (attachment,) = message["attachments"]
    assert (message["type"], attachment["contentType"]) == ("message", "application/vnd.microsoft.card.adaptive")
    card = attachment["content"]
    assert card["type"] == "AdaptiveCard" and card["version"]
    assert [(block["type"], block["text"]) for block in card["body"]] == [
        ("TextBlock", line) for line in said.splitlines()
    ]


def test_slack_mattermost_and_discord_find_their_fields_and_google_chat_gets_none_that_it_refuses():
    """Slack takes `attachments` for its own, so only Teams gets a card."""
    sent = delivery.webhook_content("https://hooks.slack.com/services/1", TEXT, is_good=True, cluster="home")
    assert sent == {"text": TEXT, "content": TEXT, "message": TEXT, "cluster": "home", "good": True}
    address = "https://chat.googleapis.com/v1/spaces/1/messages?key=2&token=3"
    assert delivery.webhook_content(address, TEXT, is_good=True, cluster="home") == {"text": TEXT}


def test_merging_books_is_commutative_and_many_commands_evict_no_receiver():
    hook = Receiver("a1", "webhook", "https://h/…", "https://h/1", changed=1)
    gone = Receiver("a1", "webhook", "https://h/…", changed=2, removed=True)
    sent = [AlertSent(number, bytes([number % 2]) * 32, number, "x") for number in range(1, 80)]
    one, other = AlertBook([hook], sent[:60]), AlertBook([gone], sent[20:])
    assert merged(one, other) == merged(other, one) == merged(merged(one, other), one)
    assert merged(one, other).receivers == [gone]
    assert merged(one, other).sent == sent[-SENT_MAX:]
    commands = [Receiver("b2", "mail", "mail", node=bytes([n]) * 32, changed=n + 2) for n in range(90)]
    assert hook in merged(one, AlertBook(commands, [])).receivers
