"""The permissions of access keys hold however a request spells its bucket and key."""

import asyncio
import dataclasses
from contextlib import asynccontextmanager
from hashlib import md5
from random import Random
from urllib.parse import quote, unquote

import pytest
from aiohttp import web

from dfs_core.client.filename_key_mapping import to_nfc
from dfs_core.gateway.s3.dispatch import S3Dispatcher
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.operation_table import ACTIONS, BUCKET, OBJECT
from dfs_core.gateway.s3.request import GrantedAccess, S3Request
from dfs_core.gateway.s3.server import S3Gateway, connection_to
from tests.support.rights_model import FOLDERS, Ask, Requests, Rights, Who, may_itself, policy_of, request_of

REQUESTS = 200
VERSIONED = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"


@asynccontextmanager
async def listening(endpoint):
    """Send raw bytes to the gateway, and return its complete response."""
    server = web.Server(endpoint.handle)
    loop = asyncio.get_running_loop()
    socket = await loop.create_server(lambda: connection_to(server), "127.0.0.1", 0)
    port = socket.sockets[0].getsockname()[1]

    async def send(request: bytes) -> bytes:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(request)
        answer = await reader.read()
        writer.close()
        return answer

    try:
        yield send
    finally:
        socket.close()
        await server.shutdown()


async def users_of(client):
    """Create one access key of each kind, plus an anonymous user."""
    wanted = [
        Who("owner"),
        Who("reader", read_only=True),
        Who("visitor", bucket="box", prefix="open/"),
        Who("guest", bucket="other"),
        Who("backup", adds=True),
        Who("app", objects_only=True),
    ]
    users = [Who()]
    for who in wanted:
        limits = {"bucket": who.bucket, "prefix": who.prefix, "deletes": not who.adds, "objects_only": who.objects_only}
        admin = not (who.read_only or who.adds or who.objects_only)
        made = await client.create_access(who.name, who.read_only, all_buckets=not who.bucket, admin=admin, **limits)
        users.append(who._replace(id=made.access_key_id, secret=made.secret_access_key))
    return users


class World:
    """Two buckets with some objects, and what was set for one of them."""

    def __init__(self, node, users, random):
        self.node, self.users = node, users
        self.names = [("box", folder + random.randbytes(6).hex()) for folder in FOLDERS * 2]
        self.names += [("other", folder + random.randbytes(6).hex()) for folder in FOLDERS[1:3]]
        self.holders = {}  # of a content or its ETag: the objects that have or had it
        statements, policy = policy_of(random, users)
        self.rights = Rights(statements, public=random.random() < 0.5)
        self.made = [Ask("PUT", ("box", ""), []), Ask("PUT", ("other", ""), [])]
        self.made += [Ask("PUT", each.target, [], {"versioning": ""}, {}, VERSIONED) for each in self.made]
        self.made += [Ask("PUT", each, [], {}, {}, random.randbytes(8).hex()) for each in self.names]
        self.made += [Ask("PUT", ("box", ""), [], {"acl": ""}, {"x-amz-acl": "public-read"})] * self.rights.public
        self.made += [Ask("PUT", ("box", ""), [], {"policy": ""}, {}, policy)]

    def state(self) -> tuple[set[tuple[str, int]], list[str]]:
        """Return all versions in the cluster and all access keys, including the public permissions."""
        catalog = self.node.full.catalog
        keys = [key.access_key_id for key in catalog.access_keys()]
        return {(each.key, each.number) for each in catalog.stored_after(0, 10**6)}, keys

    def stored(self, ask, target):
        """Record that the object holds the request's body, or the content of the copy source."""
        for objects in self.holders.values():
            if any(map(ask.shows, objects)):
                objects.add(target)
        for known in (ask.body, md5(ask.body.encode()).hexdigest()) if ask.body else ():
            self.holders.setdefault(known, set()).add(target)

    def told(self, sent, answer, shown):
        """Return what the response reveals about objects that the requester may not see."""
        told = [known for known, objects in self.holders.items() if known in answer and not objects & set(shown)]
        visible = {part for _, key in shown for part in key.split("/")}
        parts = {part for _, key in self.names for part in key.split("/")} - visible - {""}
        return told + [part for part in parts if part in answer and part not in sent]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
async def test_a_denied_request_changes_nothing_and_reveals_nothing(node, client, seed):
    random = Random(seed)
    world = World(node, await users_of(client), random)
    async with listening(S3Gateway(client, ["s3.example"])) as send:
        for ask in world.made:
            answer = await send(request_of(world.users[1], ask, "localhost", f"/{'/'.join(map(quote, ask.target))}"))
            assert answer.split()[1] in (b"200", b"204"), (ask, answer)
            if ask.target[1]:
                world.stored(ask, ask.target)

    world.names += [("box", folder + random.randbytes(6).hex()) for folder in FOLDERS[:3]]  # these do not exist
    requests = Requests(random, world.names)
    async with listening(S3Gateway(client, ["s3.example"])) as send:  # a new one, which remembers nothing
        before = world.state()
        for _ in range(REQUESTS):
            who, ask = random.choice(world.users), requests.one()
            allowed = all(world.rights.allow(who, need) for need in ask.needs)
            if ask.opens and allowed:
                continue
            host, path, plain = requests.spelled((ask.target[0], "") if ask.method == "FORM" else ask.target)
            sent = request_of(who, ask, host, path)
            answer, after = await send(sent), world.state()
            about = f"{who.name or 'nobody'}: {sent!r}\n{answer!r}\n{world.rights.statements}"

            changes = ask.changes if allowed else []
            changes = [*changes, *((need.bucket, need.key or "") for need in ask.each if world.rights.allow(who, need))]
            changed = {to_nfc(key) for key, _ in before[0] ^ after[0] if not (allowed and key.startswith("‛"))}
            assert changed <= {"/".join(each) for each in changes}, about
            assert before[1] == after[1], about
            shown = [each for each in world.names if each in changes or (allowed and ask.shows(each))]
            told = world.told(unquote(unquote(sent.decode("latin-1"))), answer.decode("latin-1"), shown)
            assert not told, about
            status = int(answer.split()[1])
            if plain and ask.needs:
                itself = allowed and all(may_itself(who, need) for need in ask.needs)
                assert status != 403 if itself else allowed or status >= 400, about

            if status == 200:
                for target in changes:
                    world.stored(ask, target)
            before = after
            requests.versions |= {tuple(key.split("/", 1)): number for key, number in after[0]}


async def test_an_operation_needs_a_permission_and_stays_within_the_request_scope(store, ask):
    await ask("PUT", "/box")
    await ask("PUT", "/box/other", b"x")
    service, before = S3Dispatcher(store), list(store.versions)
    assert service.operations.keys() == ACTIONS.keys()
    strays = {("GET", "k"): "GET", ("GET", "other"): "DELETE", ("PUT", "k"): "DELETE", ("POST", ""): "DELETE"}
    operations = dict(service.operations)

    def request(method: str, key: str) -> S3Request:
        return S3Request(method, "box", key, {}, {}, GrantedAccess(), None)

    for (method, key), stray in strays.items():

        async def operation(_, stray=stray):
            return await operations[OBJECT, stray, ""](request(stray, "other"))

        what = {"POST": "delete"}.get(method, "")
        service.operations[OBJECT if key else BUCKET, method, what] = operation
        with pytest.raises(S3Error, match="Access Denied"):
            await service.execute(dataclasses.replace(request(method, key), query={what: ""} if what else {}))
    assert store.versions == before
