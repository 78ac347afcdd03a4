"""POST Object: browser uploads with an HTML form, authorized by a signed POST policy.

The holder of an access key signs the policy and gives it to a web page. Each form field must satisfy a condition of the
policy. The file must be the last field; anything after it is ignored. In every field, `${filename}` is replaced by the
file's name before the policy is checked, without the directories that some browsers send ("POST policy" in the S3 API
reference).
"""

from __future__ import annotations

import asyncio
import hmac
import json
import re
from base64 import b64decode, b64encode
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any
from urllib.parse import urlencode, urlsplit, urlunsplit

from aiohttp import BodyPartReader
from aiohttp.http_exceptions import HttpProcessingError
from aiohttp.web_request import BaseRequest

from dfs_core.gateway.s3.body import STALL_TIMEOUT_S
from dfs_core.gateway.s3.checksums import HEADERS
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.metadata import CONTENT_HEADERS
from dfs_core.gateway.s3.request import S3Response, access_denied
from dfs_core.gateway.s3.s3_xml import read, to_xml
from dfs_core.gateway.s3.signing import ALGORITHM, Claim, read_credential, sign, signing_key
from dfs_core.gateway.s3.tags import TAGGING, read_tags, written_tags

_FIELDS_MAX = 100
_FIELD_BYTES_MAX = 20 * 1024
_READ_BYTES = 256 * 1024
_SIGNATURE_FIELDS = {
    "policy",
    "signature",
    "awsaccesskeyid",
    "x-amz-signature",
}  # the policy needs no condition for these


@dataclass
class Form:
    """A POST Object form: the fields before the file, with lower-case names, and the file, read like a PUT body."""

    fields: Mapping[str, str]
    file: BodyPartReader
    sizes: tuple[int, int] = (0, 2**63)  # the minimum and maximum file size that the policy allows
    size: int = 0

    async def readany(self) -> bytes:
        """Return the next bytes of the file, or b"" at its end.

        Raises S3Error if the form is truncated, or if the file's size is outside the range that the policy allows.
        """
        try:
            block = await self.file.read_chunk(_READ_BYTES)
        except ValueError:
            raise S3Error("IncompleteBody", "The form ended in the middle of the file") from None
        self.size += len(block)
        if self.size > self.sizes[1]:
            raise S3Error("EntityTooLarge", "Your proposed upload exceeds the maximum allowed size")
        if not block and self.size < self.sizes[0]:
            raise S3Error("EntityTooSmall", "Your proposed upload is smaller than the minimum allowed size")
        return block

    @property
    def key(self) -> str:
        """The key of the new object. Raises S3Error if it is empty, because a PUT without a key targets the bucket."""
        key = self.fields.get("key")
        if not key:
            why = "The field 'key' is empty; if it is ${filename}, the file must have a name"
            raise S3Error("InvalidArgument", "Bucket POST must contain a field named 'key'" if key is None else why)
        return key

    @property
    def headers(self) -> dict[str, str]:
        """The headers of the equivalent PutObject request."""
        found = {
            name: text
            for name, text in self.fields.items()
            if name in CONTENT_HEADERS or name.startswith("x-amz-meta-")
        }
        found |= {
            name: text for name, text in self.fields.items() if name.startswith(("x-amz-checksum-", *_OPTION_FIELDS))
        }
        if "acl" in self.fields:
            found["x-amz-acl"] = self.fields["acl"]
        if "tagging" in self.fields:
            found[TAGGING] = written_tags(read_tags(read(self.fields["tagging"].encode(), "Tagging"), "object"))
        return found | {"transfer-encoding": "chunked"}  # the size of the file is unknown

    def claim(self) -> Claim | None:
        """Return the form's unverified signature, or None if the form has neither a policy nor a signature.

        Raises S3Error if only some of the required fields are present, or if they are malformed.
        """
        fields = self.fields
        if "policy" not in fields:
            if fields.keys() & _SIGNATURE_FIELDS:
                raise access_denied()
            return None
        version = 4 if "x-amz-signature" in fields else 2
        names = ("x-amz-algorithm", "x-amz-credential") if version == 4 else ("awsaccesskeyid", "signature")
        for name in names:
            if not fields.get(name):
                raise S3Error("InvalidArgument", f"Bucket POST must contain a field named '{name}'")
        if version == 2:
            return Claim(fields["awsaccesskeyid"], 2, True, fields["signature"])
        if fields["x-amz-algorithm"] != ALGORITHM:
            raise S3Error("InvalidArgument", f"x-amz-algorithm must be {ALGORITHM}")
        access_key_id, scope = read_credential(fields["x-amz-credential"], "InvalidArgument")
        return Claim(access_key_id, 4, True, fields["x-amz-signature"], scope=scope)

    def check(self, claim: Claim, secret: str, bucket: str, now_s: float) -> None:
        """Raise S3Error if the POST policy is not signed with `secret`, has expired, or does not allow this upload."""
        policy = self.fields["policy"]
        if claim.version == 4:
            expected = sign(signing_key(secret, claim.scope), policy)
        else:
            expected = b64encode(hmac.digest(secret.encode(), policy.encode(), "sha1")).decode()
        if not hmac.compare_digest(expected.encode(), claim.signature.encode()):
            raise S3Error("SignatureDoesNotMatch", "The signature of the policy does not match")
        try:
            document = json.loads(b64decode(policy))
            expires = datetime.fromisoformat(document["expiration"])
            if not document["expiration"].endswith("Z") or "T" not in document["expiration"]:
                raise ValueError("expiration must be a time like 2030-01-31T12:00:00Z")
            conditions = [each for one in document["conditions"] for each in _read_condition(one)]
        except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
            raise S3Error("InvalidPolicyDocument", f"Invalid Policy: {error!r}") from None
        if expires.astimezone(UTC).timestamp() < now_s:
            raise S3Error("AccessDenied", "Invalid according to Policy: Policy expired.")
        fields = {**self.fields, "bucket": bucket}
        left = {name for name in fields if not name.startswith("x-ignore-") and name not in HEADERS} - _SIGNATURE_FIELDS
        for kind, name, wanted in conditions:
            if kind == "content-length-range":
                self.sizes = max(self.sizes[0], name), min(self.sizes[1], wanted)
                continue
            value = fields.get(name, "")
            if not (value == wanted if kind == "eq" else value.startswith(wanted)):
                raise S3Error("AccessDenied", f"Invalid according to Policy: Policy Condition failed: {name}")
            left.discard(name)
        if left:
            raise S3Error("AccessDenied", f"Invalid according to Policy: Extra input fields: {', '.join(sorted(left))}")

    def response(self, stored: S3Response, bucket: str, url: str) -> S3Response:
        """Return the redirect or status that the form requests for a successful upload.

        `stored` is the PutObject response, and `url` is the URL of the new object.
        """
        etag = stored.headers["etag"]
        target = urlsplit(self.fields.get("success_action_redirect", self.fields.get("redirect", "")))
        if target.scheme in ("http", "https") and target.netloc:
            params = urlencode({"bucket": bucket, "key": self.key, "etag": etag})
            query = f"{target.query}&{params}" if target.query else params
            return S3Response(303, {**stored.headers, "location": urlunsplit(target._replace(query=query))})
        status = self.fields.get("success_action_status", "")
        if status == "201":
            body = to_xml("PostResponse", {"Location": url, "Bucket": bucket, "Key": self.key, "ETag": etag}, "")
            return S3Response(201, {**stored.headers, "location": url, "content-type": "application/xml"}, body)
        return S3Response(200 if status == "200" else 204, {**stored.headers, "location": url})


_QUOTED_NAME = re.compile(r';\s*filename="((?:\\"|[^"])*)"', re.IGNORECASE)
_OPTION_FIELDS = ("x-amz-storage-class", "x-amz-server-side-encryption", "x-amz-object-lock-")


def _read_condition(one: Any) -> list[tuple[str, Any, Any]]:
    """Parse one condition of a POST policy into (operator, lower-case field name, value) tuples.

    For content-length-range, the tuple is (operator, minimum, maximum). Raises ValueError if the condition is invalid.
    """
    if isinstance(one, dict):
        if one and all(isinstance(value, str) for value in one.values()):
            return [("eq", name.lower(), value) for name, value in one.items()]
    elif len(one) == 3:
        kind = one[0].lower()
        if kind == "content-length-range" and 0 <= int(one[1]) <= int(one[2]):
            return [(kind, int(one[1]), int(one[2]))]
        if kind in ("eq", "starts-with") and one[1].startswith("$") and isinstance(one[2], str):
            return [(kind, one[1][1:].lower(), one[2])]
    raise ValueError(f"invalid condition {json.dumps(one)[:100]}")


def _file_name(part: BodyPartReader) -> str:
    """Return the name of the uploaded file, without directories.

    The header is parsed here because browsers do not escape the backslashes in a path such as `C:\\a`. aiohttp would
    treat them as escapes, and merge the directories into the name.
    """
    found = _QUOTED_NAME.search(part.headers.get("content-disposition", ""))
    name = found[1].replace('\\"', '"') if found else part.filename or ""
    return re.split(r"[/\\]", name)[-1]


async def read_form(request: BaseRequest) -> Form:
    """Read the form's fields up to the file. Raises S3Error if the body is not a valid form or has no file."""
    fields: dict[str, str] = {}
    if not request.headers.get("content-type", "").lower().startswith("multipart/form-data"):
        raise S3Error("MalformedPOSTRequest", "The body of a POST must be multipart/form-data")
    try:
        async with asyncio.timeout(STALL_TIMEOUT_S):
            parts = await request.multipart()
            while isinstance(part := await parts.next(), BodyPartReader) and len(fields) < _FIELDS_MAX:
                name = (part.name or "").lower()
                if name == "file":
                    file = _file_name(part)
                    return Form({name: text.replace("${filename}", file) for name, text in fields.items()}, part)
                value = b""
                while block := await part.read_chunk():
                    value += block
                    if len(value) > _FIELD_BYTES_MAX:
                        raise S3Error("MaxPostPreDataLengthExceeded", "A field before the file is too long")
                fields[name] = value.decode()
    except TimeoutError:
        raise S3Error("RequestTimeout", "The form arrived too slowly") from None
    except (ValueError, AssertionError, HttpProcessingError) as error:
        raise S3Error("MalformedPOSTRequest", f"The body is not well-formed multipart/form-data: {error}") from None
    raise S3Error("InvalidArgument", "POST requires exactly one file upload per request")
