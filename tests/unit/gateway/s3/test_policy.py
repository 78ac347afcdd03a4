"""Bucket policies: what they allow and deny, and which are rejected because they cannot be enforced."""

import json
from hashlib import md5
from urllib.parse import unquote

import aiohttp
import pytest
from aiohttp.test_utils import RawTestServer

from dfs_core.encoding.admin_messages import AccessEntry
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.policy import read_policy
from dfs_core.gateway.s3.server import S3Gateway
from tests.unit.gateway.conftest import policy

TAGGED = b"<Tagging><TagSet><Tag><Key>for</Key><Value>%b</Value></Tag></TagSet></Tagging>"


@pytest.fixture
async def box(store, ask, monkeypatch):
    """Sets the policy of the bucket `box`, in which is `k`, and returns the status."""
    monkeypatch.setattr("dfs_core.gateway.s3.buckets.CACHE_TTL_S", 0)
    monkeypatch.setattr("dfs_core.gateway.s3.public_access.CACHE_TTL_S", 0)
    store.access["guest"] = AccessEntry("guest", "guest", False, "guests", 0)
    await ask("PUT", "/box")
    await ask("PUT", "/guests")
    await ask("PUT", "/box/k", b"x")

    async def apply(*statements):
        return await ask("PUT", "/box?policy", policy(*statements))

    return apply


async def test_a_named_key_may_do_just_what_the_policy_says(ask, box):
    assert await ask("HEAD", "/box/k", by="guest") == 403
    assert await box({"Action": ["s3:GetObject", "s3:PutObject"], "Resource": "arn:aws:s3:::box/k*"}) == 204
    assert await ask("HEAD", "/box/k", by="guest") == 200
    assert await ask("PUT", "/box/k2", by="guest") == 200
    refused = [("PUT", "/box/other"), ("DELETE", "/box/k"), ("GET", "/box"), ("PUT", "/box?policy"), ("DELETE", "/box")]
    refused += [("GET", "/box/k?tagging"), ("PUT", "/box/k?tagging"), ("POST", "/box?delete"), ("GET", "/box?policy")]
    assert [await ask(*each, by="guest") for each in refused] == [403] * 7 + [400, 403]  # many: each key is judged
    assert await ask("HEAD", "/box/k", by="") == 403
    assert await ask("PUT", "/box/k3", by="guest", x_amz_acl="public-read") == 403  # s3:PutObjectAcl
    assert await ask("DELETE", "/box?policy") == 204
    assert await ask("HEAD", "/box/k", by="guest") == 403


async def test_allowing_everyone_the_location_of_a_bucket_does_not_allow_its_listing(ask, box):
    location = {"Principal": "*", "Action": "s3:GetBucketLocation", "Resource": "arn:aws:s3:::box"}
    assert await box(location, {"Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::box/*"}) == 204
    assert [await ask("GET", target, by="") for target in ("/box?location", "/box")] == [200, 403]
    assert await ask("HEAD", "/box/k", by="") == 200


async def test_a_deny_applies_to_every_key_but_the_policy_can_be_removed(ask, box):
    secure = {"Bool": {"aws:SecureTransport": "false"}}
    everything = {"Action": "s3:*", "Resource": ["arn:aws:s3:::box", "arn:aws:s3:::box/*"]}
    assert await box({"Effect": "Deny", "Principal": "*", "Condition": secure, **everything}) == 204
    for method, target in (("GET", "/box"), ("HEAD", "/box/k"), ("PUT", "/box/k"), ("DELETE", "/box")):
        assert await ask(method, target) == 403
    assert await ask("HEAD", "/box/k", secure=True) == 200
    copied = {"x_amz_copy_source": "box/k"}
    assert await ask("PUT", "/guests/copy", **copied) == 403
    assert await ask("PUT", "/guests/copy", secure=True, **copied) == 200
    assert await ask("DELETE", "/box?policy", by="guest") == 403
    assert await ask("DELETE", "/box?policy") == 204
    assert await ask("HEAD", "/box/k") == 200


async def test_a_deny_applies_to_a_folder_that_the_host_names_as_a_bucket(store, ask, box):
    await ask("PUT", "/box/secret/plan/a", b"x")
    assert await box({"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::box/*"}) == 204
    before = list(store.versions)
    for host in ("box/secret.localhost", "box/secret.s3.example", "box%2Fsecret.s3.example"):
        for method in ("HEAD", "PUT", "DELETE"):
            assert await ask(method, "/plan/a", host=host) == 404, host
    assert store.versions == before


async def test_a_policy_is_hidden_from_keys_that_cannot_change_it(store, ask, box):
    """Others could not remove a wrong one. It names access keys and networks."""
    store.limits |= {"reads": {"read_only": True}, "pub": {"prefix": "pub/"}}
    for name in ("reads", "pub", "adds", "owner"):
        assert await ask("GET", "/box?policy", by=name) == 404
    hidden = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetBucketPolicy", "Resource": "arn:aws:s3:::box"}
    assert await box(hidden) == 204
    assert [await ask("GET", "/box?policy", by=name) for name in ("reads", "pub", "adds", "owner")] == [403] * 3 + [200]


async def test_delete_objects_authorizes_each_key(store, ask, box):
    await ask("PUT", "/box/keep/1")
    kept = {"Action": "s3:Delete*", "Resource": "arn:aws:s3:::box/keep/*"}
    assert await box({"Effect": "Deny", "Principal": "*", **kept}) == 204
    both = b"<Delete><Object><Key>k</Key></Object><Object><Key>keep/1</Key></Object></Delete>"
    assert await ask("POST", "/box?delete", both, by="guest") == 200
    assert store.current("box/k")
    await ask("PUT", "/box?acl", x_amz_acl="public-read-write")
    await ask("POST", "/box?delete", both, by="")
    assert store.current("box/keep/1") and not store.current("box/k")
    await ask("PUT", "/box/k")
    await ask("POST", "/box?delete", both)
    assert store.current("box/keep/1") and not store.current("box/k")


async def test_everyone_may_read_from_the_addresses_that_a_policy_names(store, ask, box):
    inside = {"IpAddress": {"aws:SourceIp": ["10.1.0.0/16", "fd00::/8"]}}
    assert await box({"Principal": "*", "Condition": inside}) == 204
    mapped = "::ffff:10.1.2.3"  # IPv4, on a socket for both
    for address, status in (("10.1.2.3", 200), ("10.2.0.1", 403), ("fd00::1", 200), (mapped, 200)):
        assert await ask("HEAD", "/box/k", by="", remote=address) == status, address
    assert await ask("HEAD", "/box/k", by="guest", remote="10.1.2.3") == 200
    (shown,) = [key for key in store.access.values() if key.public]
    await store.revoke_access(shown.access_key_id)
    assert await ask("HEAD", "/box/k", by="", remote="10.1.2.3") == 403
    assert await ask("GET", "/box?policy") == 404


@pytest.mark.parametrize(("written", "asked"), [("M%C3%BCller", "Mu%CC%88ller"), ("Mu%CC%88ller", "M%C3%BCller")])
async def test_a_key_has_the_same_permissions_in_both_unicode_forms(store, ask, box, written, asked):
    """A node finds a key by either form."""
    await ask("PUT", f"/box/{asked}/k")
    folder = {"Resource": f"arn:aws:s3:::box/{unquote(written)}/*"}
    assert await box(folder) == 204
    assert await ask("HEAD", f"/box/{asked}/k", by="guest") == 200
    assert await box({"Principal": "*", **folder}) == 204  # a permission with a prefix
    assert await ask("HEAD", f"/box/{asked}/k", by="") == 200
    listed = {"Action": "s3:ListBucket", "Resource": "arn:aws:s3:::box"}
    for operator, wanted in (("StringLike", f"{written}/*"), ("StringEquals", f"{written}/")):
        condition = {"Condition": {operator: {"s3:prefix": unquote(wanted)}}}
        everyone = {"Effect": "Deny", "Principal": "*"}
        assert await box({**everyone, **folder}, {**everyone, **listed, **condition}) == 204
        assert await ask("HEAD", f"/box/{asked}/k") == await ask("GET", f"/box?prefix={asked}/") == 403
        assert await ask("HEAD", "/box/k") == await ask("GET", "/box?prefix=k") == 200


async def test_making_objects_public_again_needs_permission_to_set_acls(store, ask, box):
    await ask("PUT", "/box/old", x_amz_acl="public-read")
    (shown,) = [key for key in store.access.values() if key.public]
    await store.revoke_access(shown.access_key_id)
    stores = {"Action": ["s3:PutObject", "s3:PutObjectTagging"], "Resource": "arn:aws:s3:::box/inbox/*"}
    assert await box({"Principal": "*", **stores}) == 204
    acl = {"x_amz_acl": "public-read"}
    assert await ask("PUT", "/box/inbox/x", by="") == 200
    assert await ask("PUT", "/box/inbox/x", by="", **acl) == 403
    assert await ask("POST", "/box/inbox/x?uploads", by="", **acl) == 403
    for what in ("partNumber=1&uploadId=1", "tagging"):
        await ask("PUT", f"/box/inbox/x?{what}", TAGGED % b"all", by="", **acl)
    await ask("POST", "/box/inbox/x?uploadId=1", by="", **acl)
    assert "anyone reads in box" not in store.access
    assert await ask("PUT", "/box/new", **acl) == 200
    assert "anyone reads in box" in store.access
    assert await ask("HEAD", "/box/old", by="") == 403


async def test_a_tag_condition_holds_only_for_the_version_that_it_tested(store, ask, box, monkeypatch):
    assert await box({"Principal": "*", "Condition": {"StringEquals": {"s3:ExistingObjectTag/for": "all"}}}) == 204
    assert await ask("HEAD", "/box/k", by="") == 403
    for tag, status in ((b"us", 403), (b"all", 200)):
        await ask("PUT", "/box/k?tagging", TAGGED % tag)
        assert await ask("HEAD", "/box/k", by="") == status
    find = store.find

    async def found_before(key, **_):
        seen = await find(key)
        await store.store(key, b"secret")
        return seen

    monkeypatch.setattr(store, "find", found_before)
    assert await ask("HEAD", "/box/k", by="") == 503


async def test_parts_are_authorized_with_the_headers_that_started_the_upload(store, ask, box):
    encrypted = {"Null": {"s3:x-amz-server-side-encryption": "true"}}
    assert await box({"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Condition": encrypted}) == 204
    assert await ask("PUT", "/box/k") == await ask("POST", "/box/large?uploads") == 403
    assert await ask("POST", "/box/large?uploads", x_amz_server_side_encryption="AES256") == 200
    upload = next(entry.key for entry in store.versions if entry.key.endswith("/00000")).split("~")[1].split("/")[0]
    assert await ask("PUT", f"/box/large?partNumber=1&uploadId={upload}", b"x") == 200
    part = f"<Part><PartNumber>1</PartNumber><ETag>{md5(b'x').hexdigest()}</ETag></Part>"
    body = f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode()
    for _ in range(2):  # a client that got no answer repeats it
        assert await ask("POST", f"/box/large?uploadId={upload}", body) == 200
    assert len([entry for entry in store.versions if entry.key == "box/large"]) == 1
    assert await ask("POST", f"/box/k?uploadId={upload}", body) == 404


async def test_a_copy_with_tags_may_replace_an_object_whose_tags_a_policy_tests(ask, box):
    kept = {"StringEquals": {"s3:ExistingObjectTag/for": "ever"}}
    assert await box({"Effect": "Deny", "Principal": "*", "Action": "s3:PutObjectTagging", "Condition": kept}) == 204
    copied = {"x_amz_copy_source": "box/k", "x_amz_tagging_directive": "REPLACE"}
    assert await ask("PUT", "/box/copy", **copied, x_amz_tagging="for=now") == 200
    assert await ask("PUT", "/box/copy", **copied, x_amz_tagging="for=ever") == 200
    assert await ask("PUT", "/box/copy", **copied, x_amz_tagging="for=now") == 403


async def test_conditions_see_the_referer_and_user_agent_of_a_form(store, box):
    known = {"StringLike": {"aws:Referer": "https://app.example/*", "aws:UserAgent": "Browser*"}}
    assert await box({"Principal": "*", "Action": "s3:PutObject", "Condition": known}) == 204
    async with RawTestServer(S3Gateway(store).handle) as listening, aiohttp.ClientSession() as page:
        for site, status in (("app", 204), ("other", 403)):
            form = aiohttp.FormData({"key": site})
            form.add_field("file", b"x", filename="x")
            headers = {"referer": f"https://{site}.example/form", "user-agent": "Browser/1"}
            async with page.post(listening.make_url("/box"), data=form, headers=headers) as answer:
                assert answer.status == status
    assert store.current("box/app") and not store.current("box/other")


async def test_a_policy_of_a_newer_release_opens_nothing_but_can_be_removed(store, ask, box):
    await box({"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject"})
    folder = store.current("box/‛folder")
    newer = {name: text.replace("s3:DeleteObject", "s3:New") for name, text in folder.attributes.items()}
    await store.store(folder.key, b"", attributes=newer)
    assert await ask("HEAD", "/box/k") == await ask("DELETE", "/box/k") == 501
    assert await ask("DELETE", "/box?policy") == 204
    assert await ask("HEAD", "/box/k") == 200


async def test_a_key_that_may_create_a_bucket_may_not_open_it(ask, box):
    await box({"Action": ["s3:CreateBucket", "s3:PutObject"], "Resource": ["arn:aws:s3:::box", "arn:aws:s3:::box/*"]})
    assert await ask("PUT", "/box", by="guest") == 200
    for target in ("/box", "/box/k"):
        assert await ask("PUT", target, by="guest", x_amz_acl="public-read") == 403


async def test_a_renamed_bucket_is_no_longer_open_but_still_protected(store, ask, box):
    await box({}, {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject"})
    folder = store.current("box/‛folder")
    await store.store("new/‛folder", b"", attributes=folder.attributes)  # as `mv -r box new` does on an older node
    await store.store("new/k", b"x")
    assert await ask("HEAD", "/new/k", by="guest") == 403
    assert await ask("DELETE", "/new/k") == 403
    assert await ask("HEAD", "/new/k") == 200


async def test_a_bucket_for_everyone_is_written_without_a_key(store, ask, box):
    assert await ask("PUT", "/box/new", by="") == 403
    assert await ask("PUT", "/box?acl", x_amz_acl="public-read-write") == 200
    assert [key.read_only for key in store.access.values() if key.public] == [True, False]  # it is shown
    assert await ask("PUT", "/box/new", by="") == 200
    assert await ask("DELETE", "/box/new", by="") == 204
    locked = {"x_amz_object_lock_mode": "COMPLIANCE", "x_amz_object_lock_retain_until_date": "2099-01-01T00:00:00Z"}
    assert await ask("PUT", "/box/new", by="", **locked) == 403
    assert await ask("DELETE", "/box", by="") == 403
    for target in ("/box?policy", "/box/k?acl", "/box/k?tagging"):
        assert await ask("PUT", target, by="") == 403
    both = dict(store.access)
    await ask("PUT", "/box?acl", x_amz_acl="private")
    assert await ask("PUT", "/box/new", by="") == 403
    # An endpoint of an older release that sets this ACL ends only the permission to read.
    store.access = {name: key for name, key in both.items() if not key.access_key_id.startswith("PUBLIC-ACL-")}
    assert len(store.access) == len(both) - 1
    assert await ask("PUT", "/box/new", by="") == 403


@pytest.mark.parametrize(
    ("operator", "key", "wanted", "fact", "holds"),
    [
        ("StringEquals", "aws:Referer", "a", "a", True),
        ("StringEquals", "aws:Referer", ["b", "a"], "a", True),
        ("StringEquals", "aws:Referer", "A", "a", False),
        ("StringEquals", "aws:Referer", "a", None, False),
        ("StringEqualsIfExists", "aws:Referer", "a", None, True),
        ("StringEqualsIfExists", "aws:Referer", "a", "b", False),
        ("StringEqualsIgnoreCase", "aws:Referer", "A", "a", True),
        ("StringNotEquals", "aws:Referer", ["a", "b"], "b", False),
        ("StringNotEquals", "aws:Referer", ["a", "b"], "c", True),
        ("StringNotEquals", "aws:Referer", "a", None, True),
        ("StringLike", "aws:Referer", "https://*.example/?", "https://a.b.example/1", True),
        ("StringLike", "aws:Referer", "https://*.example/?", "https://a.example/12", False),
        ("StringNotLike", "aws:Referer", "a.c", "abc", True),  # a dot is a dot
        ("NotIpAddress", "aws:SourceIp", "10.0.0.0/8", "10.1.1.1", False),
        ("NotIpAddress", "aws:SourceIp", "10.0.0.0/8", "11.1.1.1", True),
        ("DateGreaterThan", "aws:CurrentTime", "2026-01-01T00:00:00Z", "2026-01-01T00:00:01+00:00", True),
        ("DateLessThan", "aws:CurrentTime", "2026-01-01T00:00:00Z", "2026-01-01T00:00:01+00:00", False),
        ("Null", "aws:Referer", "true", None, True),
        ("Null", "aws:Referer", "false", None, False),
        ("Bool", "aws:SecureTransport", True, "true", True),
        ("Bool", "aws:SecureTransport", "false", "true", False),
    ],
)
def test_conditions_hold_as_in_s3(operator, key, wanted, fact, holds):
    read = read_policy(policy({"Condition": {operator: {key: wanted}}}), "box")
    assert read.evaluate("guest", "getobject", "k", lambda _: fact, public=False) is (True if holds else None)


def test_a_statement_applies_only_to_its_principals():
    everyone = {"Principal": "*", "Resource": "arn:aws:s3:::box/open/*"}
    read = read_policy(policy({"Effect": "Deny", "Resource": "arn:aws:s3:::box/open/no"}, {}, everyone), "box")
    keys = ("k", "open/k", "open/no")
    for name, verdicts in (("guest", [True, True, False]), ("other", [None, True, True]), ("", [None, True, True])):
        assert [read.evaluate(name, "getobject", key, lambda _: None, public=True) for key in keys] == verdicts, name


def test_all_conditions_of_a_statement_must_hold():
    both = {"StringEquals": {"aws:Referer": "a", "aws:UserAgent": "b"}, "StringLike": {"aws:UserAgent": "*"}}
    read = read_policy(policy({"Condition": both}), "box")
    for referer, agent, verdict in (("a", "b", True), ("a", "x", None), ("x", "b", None)):
        facts = {"aws:referer": referer, "aws:useragent": agent}
        assert read.evaluate("guest", "getobject", "k", facts.get, public=False) is verdict


@pytest.mark.parametrize(
    ("statement", "code"),
    [
        ({"Effect": "Maybe"}, "MalformedPolicy"),
        ({"Action": []}, "MalformedPolicy"),
        ({"Action": "s3:ListBucket"}, "MalformedPolicy"),  # it is for buckets
        ({"Resource": "arn:aws:s3:::other/*"}, "MalformedPolicy"),
        ({"Resource": "box/*"}, "MalformedPolicy"),
        ({"Condition": {"IpAddress": {"aws:SourceIp": "10.0.0.0/33"}}}, "MalformedPolicy"),
        ({"Condition": {"StringEquals": {"aws:SourceIp": "10.0.0.1"}}}, "MalformedPolicy"),
        ({"Condition": {"Bool": {"aws:SecureTransport": "maybe"}}}, "MalformedPolicy"),
        ({"Condition": {"StringEquals": {"s3:prefix": "a"}}}, "MalformedPolicy"),  # only listings have one
        ({"Action": "s3:*", "Condition": {"StringEquals": {"s3:ExistingObjectTag/a": "b"}}}, "MalformedPolicy"),
        ({"Condition": {"StringEquals": {"aws:PrincipalOrgID": "o"}}}, "NotImplemented"),
        ({"Condition": {"ForAllValues:StringEquals": {"aws:Referer": "a"}}}, "NotImplemented"),
        ({"Condition": {"StringLike": {"aws:Referer": "${aws:username}"}}}, "NotImplemented"),
        ({"Resource": "arn:aws:s3:::box/${aws:username}/*"}, "NotImplemented"),
        ({"Action": "s3:GetObjects"}, "NotImplemented"),
        ({"Action": "iam:*"}, "NotImplemented"),
        ({"Principal": {"AWS": "arn:aws:iam::123456789012:root"}}, "NotImplemented"),
        ({"Principal": {"Service": "cloudfront.amazonaws.com"}}, "NotImplemented"),
        ({"NotAction": "s3:GetObject"}, "NotImplemented"),
    ],
)
def test_a_policy_that_could_not_be_enforced_is_refused(statement, code):
    with pytest.raises(S3Error) as refused:
        read_policy(policy(statement), "box")
    assert refused.value.code == code


@pytest.mark.parametrize(
    ("condition", "public"),
    [
        ({"IpAddress": {"aws:SourceIp": ["10.0.0.0/8", "fd00::/8"]}}, False),
        ({"IpAddress": {"aws:SourceIp": ["10.0.0.0/8", "::/0"]}}, True),
        ({"IpAddress": {"aws:SourceIp": ["0.0.0.0/1", "128.0.0.0/1"]}}, True),
        ({"IpAddressIfExists": {"aws:SourceIp": "10.0.0.0/8"}}, True),
        ({"NotIpAddress": {"aws:SourceIp": "10.0.0.0/8"}}, True),
        ({"Null": {"aws:SourceIp": "false"}}, True),
        ({"StringEquals": {"aws:Referer": "a"}}, True),
    ],
)
async def test_a_bucket_can_refuse_policies_for_everyone_everywhere(ask, box, condition, public):
    name = "PublicAccessBlockConfiguration"
    block = f"<{name}><BlockPublicPolicy>true</BlockPublicPolicy></{name}>"
    assert await ask("PUT", "/box?publicAccessBlock", block.encode()) == 200
    assert await box({"Principal": "*", "Condition": condition}) == (403 if public else 204)


async def test_a_policy_for_unknown_keys_or_more_than_all_actions_of_objects_for_everyone_is_refused(ask, box):
    assert await box({"Principal": {"AWS": "arn:aws:iam:::user/gest"}}) == 400
    assert await box({"Principal": "*", "Action": "s3:*"}) == 501
    assert await ask("GET", "/box?policy") == 404
    assert await box({"Principal": "*", "Action": "s3:*Object"}) == 204
    assert await ask("PUT", "/box/new", by="") == await ask("HEAD", "/box/new", by="") == 200


async def test_a_policy_is_returned_as_it_was_sent_without_what_was_revoked(store, ask, answer, box):
    async def told() -> bytes:
        return (await answer("GET", "/box?policy")).body

    async def revoke(prefix: str) -> None:
        (public,) = [key for key in store.access.values() if key.public and key.prefix == prefix]
        await store.revoke_access(public.access_key_id)

    both = [f"arn:aws:s3:::box/{folder}/*" for folder in ("web", "more")]
    sent = {"Principal": "*", "Resource": both}
    await box(sent)
    assert await told() == policy(sent)
    await revoke("more/")
    assert [each["Resource"] for each in json.loads(await told())["Statement"]] == [both[:1]]
    sent = {"Principal": "*", "Condition": {"IpAddress": {"aws:SourceIp": "10.0.0.0/8"}}}
    forbidden = {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject"}
    await box(sent, forbidden)
    assert await told() == policy(sent, forbidden)
    await revoke("")
    assert [each["Effect"] for each in json.loads(await told())["Statement"]] == ["Deny"]


async def test_a_bucket_may_restrict_what_its_policy_opens(ask, box):
    await box({"Principal": "*"})
    assert await ask("HEAD", "/box/k", by="") == 200
    name = "PublicAccessBlockConfiguration"
    block = f"<{name}><RestrictPublicBuckets>true</RestrictPublicBuckets></{name}>"
    assert await ask("PUT", "/box?publicAccessBlock", block.encode()) == 200
    assert await ask("HEAD", "/box/k", by="") == 403
