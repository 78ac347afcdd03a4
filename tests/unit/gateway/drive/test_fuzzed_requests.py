"""Feed damaged paths, headers, tokens and XML to the drive: the result is a valid value or a refusal."""

from collections import Counter
from contextlib import suppress
from random import Random
from xml.etree import ElementTree

import pytest

from dfs_core.client import AccessKey
from dfs_core.client.filename_key_mapping import check_key, is_folder_key
from dfs_core.gateway.drive import dav_xml, login_token
from dfs_core.gateway.drive.errors import DriveError
from dfs_core.gateway.drive.if_header import parse_if
from dfs_core.gateway.drive.login import basic_credentials
from dfs_core.gateway.drive.paths import path_of, url_of
from tests.support.drive import LOCK, basic, proppatch, visiting, windows_date
from tests.world import own_world

__all__ = ("own_world",)

PIECES = (
    *"/\\.%#?<>()[]\"'&;:= \t\0\x7f‛é}{-09",
    *("..", "//", "%2e", "%2F", "%00", "%ff", "%ED%A0%80", "‛folder", ".‛", "\udcff", "Not ", "http://[", "9" * 30),
    *("<a>", "</a>", "<a/>", "&#0;", "&#13;", "&amp;", "<![CDATA[", "]]>", ' xmlns="}"', ' xmlns:a=""', "a:", "xml:"),
    *('<?xml version="1.0" encoding="shift_jis"?>', '<?xml version="1.0" encoding="none"?>', "<!DOCTYPE a>"),
)
URLS = ("/box/a", "/box/d/", "/box/d/%C3%A4", "https://nas:7443/box/b")
IF_HEADERS = ('(<opaquelocktoken:a-b> ["x"]) (Not <DAV:no-lock>)', '<http://nas/box/a> ([W/"x"]) </box/> (<a:b>)')
DOCUMENTS = {
    "PROPFIND": '<propfind xmlns="DAV:"><prop><getetag/><b xmlns="urn:x"/></prop></propfind>',
    "PROPPATCH": proppatch('<b xmlns="urn:x" xml:lang="en">text<c d="e"/></b>').decode(),
    "LOCK": LOCK.decode(),
}


def damaged(random: Random, text: str) -> str:
    for _ in range(random.randint(0, 3)):
        start = random.choice((0, random.randrange(len(text) + 1), random.randrange(len(text) + 1)))
        end = start + random.choice((0, 0, 1, 8))
        text = text[:start] + random.choice((*PIECES, text[start:end] * 2, "")) + text[end:]
    return text


def test_a_path_is_a_key_with_one_spelling_or_is_refused():
    random, accepted = Random(1), 0
    for _ in range(3000):
        with suppress(DriveError):
            path = path_of(damaged(random, random.choice(URLS)))
            assert not path or not is_folder_key(check_key(path))
            assert path_of(url_of(path)) == path
            accepted += 1
    assert 1000 < accepted < 2500


def test_an_if_header_has_terms_in_each_alternative_or_is_refused():
    random, accepted = Random(2), 0
    for _ in range(3000):
        with suppress(DriveError):
            found = parse_if(damaged(random, random.choice(IF_HEADERS)), "box/a")
            assert found and all(
                each.terms and all(bool(t.token) != bool(t.etag) for t in each.terms) for each in found
            )
            accepted += 1
    assert 1000 < accepted < 2500


def test_no_damaged_login_is_valid():
    random, key = Random(3), AccessKey("phone", "ID", "s" * 40, False, "")
    token, encoded = login_token.new_token(key, login_token.LINK, 3600), basic("phone", "secret").split()[1]
    for _ in range(3000):
        other = damaged(random, token)
        assert login_token.is_valid(other, key, login_token.LINK) == (other == token)
        assert login_token.name_in(other) == "phone" or other != token
        assert basic_credentials(other := damaged(random, encoded)) == ("phone", b"secret") or other != encoded


def test_accepted_xml_can_be_sent_back_as_xml():
    random, accepted = Random(4), Counter()
    parts = {
        "PROPFIND": lambda data: dav_xml.read_propfind(data).named.values(),
        "PROPPATCH": lambda data: [dav_xml.serialized(node) for node, _ in dav_xml.read_proppatch(data)],
        "LOCK": lambda data: dav_xml.read_lockinfo(data)[1:],
    }
    for method in [*DOCUMENTS] * 1000:
        with suppress(DriveError):
            text = "".join(parts[method](damaged(random, DOCUMENTS[method]).encode("utf-8", "surrogateescape")))
            ElementTree.fromstring(f"<a>{text}</a>")
            accepted[method] += 1
    assert all(200 < accepted[method] < 800 for method in DOCUMENTS)


@pytest.mark.model
async def test_no_damaged_request_is_a_server_error(own_world):
    random, statuses = Random(5), Counter()
    headers = {
        "if": IF_HEADERS[0],
        "if_match": '"x", *',
        "if_none_match": "*",
        "range": "bytes=0-1",
        "depth": "1",
        "x_oc_mtime": "1000.5",
        "x_expected_entity_length": "1",
        "content_md5": "xMpCOKC5I4INzFCab3WEmw==",
        "overwrite": "F",
        "lock_token": "<a:b>",
        "cookie": "dfs-drive=a.1.b",
    }
    bodies = [*DOCUMENTS.items(), ("PROPPATCH", windows_date(2020).decode()), ("PUT", "1")]
    bodies += [(method, "") for method in ("GET", "GET", "HEAD", "POST", "MKCOL", "COPY", "MOVE", "DELETE", "UNLOCK")]
    bodies += [("POST", '["a", "b/"]')]
    queries = ["", "", "", "", "list", "deleted", "versions", "version=1", "picture=320", "checksum", "restore=1"]
    queries += ["trash=1&name=a", "undelete&after=1", "search=a", "space", "room", "zip"]
    queries += ["undelete&check&undo", "look", "mark", "running=a", "zip&check", "shown"]

    def printable(text):
        return "".join(char for char in damaged(random, text) if char.isascii() and char.isprintable()).strip()

    async with visiting(own_world) as visitor:
        dav = visitor(await own_world.client.create_access("fuzz", all_buckets=True))
        for _ in range(1500):
            await own_world.client.store("box/a", b"1")
            method, body = random.choice(bodies)
            url = printable(random.choice(URLS[:3])[1:]).replace(" ", "") if random.random() < 0.4 else "box/a"
            query = random.choice(queries)
            sent = {name: printable(headers[name]) for name in random.sample([*headers], random.randint(0, 2))}
            data = damaged(random, body).encode("utf-8", "surrogateescape") if body else None
            query, to = printable(query).replace(" ", ""), printable(random.choice(URLS))
            answer = await dav(method, url, data, query=query, raw=True, destination=to, **sent)
            assert answer.status < 500, (method, url, query, to, sent, data)
            if answer.status == 207:
                ElementTree.fromstring(answer.body)
            statuses[answer.status] += 1
    assert {200, 201, 204, 207, 400, 404, 412} <= statuses.keys()
