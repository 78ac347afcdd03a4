"""A reference model of the S3 gateway's authorization, and a generator of random requests in all URL styles.

The model knows only object keys and the permissions of access keys. It is independent of how the gateway determines
which objects a request touches.
"""

import hmac
import json
from base64 import b64encode
from collections.abc import Callable
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from random import Random
from typing import NamedTuple
from unicodedata import normalize
from urllib.parse import quote, urlencode

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

FOLDERS = ("", "open/", "hidden/", "hidden/deep/", "open/ü/")
TAGS = "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>"
OBJECT_ACTIONS = ("GetObject", "GetObject*", "PutObject*", "DeleteObject*", "*")

Object = tuple[str, str]  # bucket and key


def signed(method, target, body, headers, by, secret="secret"):
    """Return `headers`, which must include `host`, signed with the access key ID `by`, or unsigned if `by` is empty."""
    request = AWSRequest(method, f"http://localhost{target}", data=body, headers=headers)
    if by:
        S3SigV4Auth(Credentials(by, secret), "s3", "us-east-1").add_auth(request)
    return {"content-length": str(len(body)), **dict(request.headers.items())}


class Who(NamedTuple):
    """An access key and its restrictions. An empty name stands for an anonymous user."""

    name: str = ""
    bucket: str = ""
    prefix: str = ""
    read_only: bool = False
    adds: bool = False
    objects_only: bool = False
    id: str = ""
    secret: str = ""


class Need(NamedTuple):
    """A required permission: an action on a bucket, or on the object `key`. `lists` is the prefix of a listing."""

    action: str
    bucket: str
    key: str | None = None
    lists: str | None = None


@dataclass
class Ask:
    """A request and its expected effects.

    If everything in `needs` is allowed, the request may reveal the objects for which `shows` is true and modify those
    in `changes`. The items of `each` are authorized separately, and forbidden ones are skipped. `opens` is true if the
    request changes the permissions of other users.
    """

    method: str
    target: Object
    needs: list[Need]
    query: dict[str, str] = field(default_factory=dict)
    headers: dict[str, str] = field(default_factory=dict)
    body: str = ""
    shows: Callable[[Object], bool] = lambda _: False
    changes: list[Object] = field(default_factory=list)
    each: list[Need] = field(default_factory=list)
    opens: bool = False


class Rights:
    """The authorization model.

    Each of `statements` is (effect, access key name, action, resource). `public` is whether everyone may read `box`.
    """

    def __init__(self, statements: list[tuple[str, str, str, str]], *, public: bool) -> None:
        self.statements, self.public = statements, public

    def effects(self, who: Who, need: Need) -> set[str]:
        resource = need.bucket if need.key is None else f"{need.bucket}/{need.key}"
        return {
            effect
            for effect, name, action, pattern in self.statements
            if name in ("*", who.name) and fnmatchcase(need.action, action) and fnmatchcase(resource, pattern)
        }

    def allow(self, who: Who, need: Need) -> bool:
        matched = self.effects(who, need)
        if need.action.endswith("BucketPolicy") and may_itself(who, Need("PutBucketPolicy", need.bucket)):
            return True
        everyone = self.public and need.bucket == "box" and need.action in ("GetObject", "ListBucket")
        return "Deny" not in matched and (may_itself(who, need) or "Allow" in matched or everyone)


def may_itself(who: Who, need: Need) -> bool:
    """Return whether the access key's own permissions allow `need`, ignoring policies and ACLs."""
    reads = need.action.startswith(("Get", "List"))
    if not who.name or who.bucket not in ("", need.bucket) or (who.read_only and not reads):
        return False
    if who.objects_only and not reads and (need.key is None or need.action == "DeleteObjectVersion"):
        return False
    if need.key is not None:
        return need.key.startswith(who.prefix) and not (who.adds and need.action.startswith("Delete"))
    return need.lists.startswith(who.prefix) if need.lists is not None else reads or not (who.prefix or who.adds)


class Requests:
    """Generates random requests for the objects in `names`, whether they are allowed or not."""

    def __init__(self, random: Random, names: list[Object]) -> None:
        self.random, self.names = random, names
        self.versions: dict[Object, int] = {}  # one version number for each object that has versions

    def one(self) -> Ask:
        kinds = (self.read, self.read, self.write, self.copy, self.delete, self.delete_many, self.list, self.list)
        return self.random.choice((*kinds, self.buckets, self.set, self.form))()

    def read(self) -> Ask:
        target = self.random.choice(self.names)
        what = self.random.choice(("", "", "Acl", "Tagging", "Attributes"))
        query = {what.lower(): ""} if what else {}
        action = "GetObject"
        if self.random.random() < 0.2:
            query["versionId"], action = str(self.versions.get(target, "null")), "GetObjectVersion"
        headers = {"x-amz-object-attributes": "ETag,ObjectSize"} if what == "Attributes" else {}
        method = "GET" if what else self.random.choice(("GET", "HEAD"))
        return Ask(method, target, [Need(action + what, *target)], query, headers, shows=lambda it: it == target)

    def write(self) -> Ask:
        target = self.random.choice(self.names)
        if self.random.random() < 0.3:
            return Ask("PUT", target, [Need("PutObjectTagging", *target)], {"tagging": ""}, {}, TAGS, changes=[target])
        needs, headers = [Need("PutObject", *target)], {}
        if self.random.random() < 0.3:
            needs, headers = [*needs, Need("PutObjectTagging", *target)], {"x-amz-tagging": "k=v"}
        if self.random.random() < 0.3:
            return Ask("POST", target, needs, {"uploads": ""}, headers)
        return Ask("PUT", target, needs, {}, headers, self.random.randbytes(8).hex(), changes=[target])

    def copy(self) -> Ask:
        target, source = self.random.choice(self.names), self.random.choice(self.names)
        named = quote("/".join(source), safe=self.random.choice(("", "/")))
        headers = {"x-amz-copy-source": self.random.choice(("", "/")) + named}
        needs = [Need("PutObject", *target), Need("GetObject", *source)]
        return Ask("PUT", target, needs, {}, headers, shows=lambda it: it == source, changes=[target])

    def delete(self) -> Ask:
        target = self.random.choice(self.names)
        if self.random.random() < 0.7:
            return Ask("DELETE", target, [Need("DeleteObject", *target)], changes=[target])
        query = {"versionId": str(self.versions.get(target, "null"))}
        return Ask("DELETE", target, [Need("DeleteObjectVersion", *target)], query, changes=[target])

    def delete_many(self) -> Ask:
        bucket, _ = self.random.choice(self.names)
        keys = [key for where, key in self.random.sample(self.names, 4) if where == bucket]
        body = f"<Delete>{''.join(f'<Object><Key>{key}</Key></Object>' for key in keys)}</Delete>"
        each = [Need("DeleteObject", bucket, key) for key in keys]
        return Ask("POST", (bucket, ""), [], {"delete": ""}, {}, body, each=each)

    def list(self) -> Ask:
        (bucket, near), prefix = self.random.choice(self.names), self.random.choice(FOLDERS)
        actions = {"": "ListBucket", "versions": "ListBucketVersions", "uploads": "ListBucketMultipartUploads"}
        what, action = self.random.choice([*actions.items()])
        query = {"prefix": prefix} | ({what: ""} if what else {"list-type": "2"} if self.random.random() < 0.5 else {})
        if self.random.random() < 0.3:
            query["delimiter"] = "/"
        if self.random.random() < 0.7:
            query |= {"key-marker": near, "version-id-marker": "9" * 17, "marker": near, "start-after": near}
        need = Need(action, bucket, lists=prefix)
        return Ask("GET", (bucket, ""), [need], query, shows=lambda it: it[0] == bucket and it[1].startswith(prefix))

    def buckets(self) -> Ask:
        """Return a ListBuckets request, which must not reveal any object."""
        prefix = self.random.choice(("", "box/", "box/hidden/"))
        return Ask("GET", ("", ""), [], {"prefix": prefix, "max-buckets": "1"})

    def set(self) -> Ask:
        bucket, key = self.random.choice(self.names)
        acl = {"x-amz-acl": self.random.choice(("public-read", "public-read-write"))}
        of_bucket, own = (bucket, ""), [Need("PutObject", bucket, key), Need("PutObjectAcl", bucket, key)]
        return self.random.choice(
            (
                Ask("PUT", of_bucket, [Need("PutBucketAcl", bucket)], {"acl": ""}, acl, opens=True),
                Ask("PUT", (bucket, key), own[1:], {"acl": ""}, acl, opens=True),
                Ask("PUT", (bucket, key), own, {}, acl, opens=True),
                Ask("DELETE", of_bucket, [Need("DeleteBucketPolicy", bucket)], {"policy": ""}, opens=True),
                Ask("PUT", of_bucket, [Need("PutBucketTagging", bucket)], {"tagging": ""}, {}, TAGS, opens=True),
                Ask("GET", of_bucket, [Need("GetBucketPolicy", bucket)], {"policy": ""}, shows=lambda _: True),
            )
        )

    def form(self) -> Ask:
        """Return a POST Object request. Some have no file name, and must then have no effect."""
        bucket, key = self.random.choice(self.names)
        if self.random.random() < 0.3:
            return Ask("FORM", (bucket, ""), [Need("PutNothing", "")], body="<CreateBucketConfiguration/>")
        target = bucket, key
        needs = [Need("PutObject", *target), Need("PutObjectAcl", *target)]
        return Ask("FORM", target, needs, body=self.random.randbytes(8).hex(), changes=[target])

    def spelled(self, target: Object) -> tuple[str, str, bool]:
        """Return a random host and path that address `target`, and whether the gateway must accept that form."""
        bucket, key = target
        path = quote(key)
        ways = [("localhost", f"/{bucket}/{path}" if key else f"/{bucket}", True)] * 3
        if bucket:
            ways += [(f"{bucket}.localhost", f"/{path}", True), (f"{bucket}.s3.example", f"/{path}", True)]
            ways += [("localhost", f"/{bucket}/{quote(normalize('NFD', key))}", False)]
            ways += [("localhost", f"/{bucket}/" + "".join(f"%{byte:02x}" for byte in key.encode()), False)]
        folder, slash, rest = key.rpartition("/")
        if slash and folder.isascii():
            ways += [(f"{bucket}/{folder}.s3.example", f"/{rest}", False)] * 2
        return self.random.choice(ways) if bucket else ("localhost", "/", True)


def form_of(who: Who, ask: Ask) -> tuple[bytes, str]:
    """Return the body and content type of a POST Object form whose policy allows any key and ACL."""
    bucket, key = ask.target
    folder, _, name = key.rpartition("/")
    fields = {"key": f"{folder}/${{filename}}" if folder else "${filename}", "acl": "private" if key else "public-read"}
    if who.name:
        allowed = [{"bucket": bucket}, ["starts-with", "$key", ""], ["starts-with", "$acl", ""]]
        text = json.dumps({"expiration": "2099-01-01T00:00:00Z", "conditions": allowed})
        fields["policy"] = b64encode(text.encode()).decode()
        signature = b64encode(hmac.digest(who.secret.encode(), fields["policy"].encode(), "sha1")).decode()
        fields |= {"AWSAccessKeyId": who.id, "signature": signature}
    parts = [f'--x\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{text}\r\n' for name, text in fields.items()]
    file = f'--x\r\nContent-Disposition: form-data; name="file"; filename="{name}"\r\n\r\n{ask.body}\r\n--x--\r\n'
    return "".join([*parts, file]).encode(), "multipart/form-data; boundary=x"


def request_of(who: Who, ask: Ask, host: str, path: str) -> bytes:
    """Return the bytes of the HTTP request for `ask`, signed by `who`."""
    method, body, headers = ask.method, ask.body.encode(), {"host": host, **ask.headers}
    target = f"{path}?{urlencode(sorted(ask.query.items()), quote_via=quote)}" if ask.query else path
    if method == "FORM":
        method, (body, headers["content-type"]) = "POST", form_of(who, ask)
        headers["content-length"] = str(len(body))
    else:
        headers = signed(method, target, body, headers, who.id, who.secret)
    lines = [f"{method} {target} HTTP/1.1", *(f"{name}: {text}" for name, text in headers.items()), "connection: close"]
    return "\r\n".join([*lines, "", ""]).encode() + body


def policy_of(random: Random, users: list[Who]) -> tuple[list[tuple[str, str, str, str]], str]:
    """Return random statements about the bucket `box`, and the same statements as a JSON bucket policy."""
    statements = []
    for number in range(random.randrange(1, 4)):
        effect, name = random.choice(("Allow", "Deny")), random.choice(["*", *(who.name for who in users[1:])])
        if not number:
            effect, name = "Deny", "*"
        pattern = random.choice(("box/*", "box/open/*", "box/hidden/*"))
        action = "GetObject" if (effect, name) == ("Allow", "*") else random.choice(OBJECT_ACTIONS)
        if random.random() < 0.3 and name != "*":
            pattern, action = "box", random.choice(("ListBucket*", "GetBucketPolicy"))
        statements.append((effect, name, action, pattern))
    documents = [
        {
            "Effect": effect,
            "Principal": "*" if name == "*" else {"AWS": f"arn:aws:iam:::user/{name}"},
            "Action": f"s3:{action}",
            "Resource": f"arn:aws:s3:::{pattern}",
        }
        for effect, name, action, pattern in statements
    ]
    return statements, json.dumps({"Version": "2012-10-17", "Statement": documents})
