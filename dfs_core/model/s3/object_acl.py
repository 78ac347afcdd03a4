"""The S3 ACL of a file, which is stored in the attributes of its version.

Only an S3 client can make a file public, and only under the key that it names. A copy, a move or a restore must
therefore not carry a public ACL along.
"""

from __future__ import annotations

from collections.abc import Mapping

ACL = "dfs-acl"  # the canned ACL, if the client set one; on an object, public-read-write allows only reading
# The id of the public permission under which a public ACL was set. The ACL ends when that permission is revoked.
ACL_PERMISSION = "dfs-acl-permission"


def has_public_acl(attributes: Mapping[str, str]) -> bool:
    """Return whether these attributes include a public ACL, whether or not it is still in force."""
    return attributes.get(ACL, "").startswith("public-read")


def inherited_acl(source: Mapping[str, str]) -> dict[str, str]:
    """Return the ACL, as attributes, that a version gets from one with the attributes `source` if it names none."""
    return {ACL: "private"} if source.get(ACL) == "private" else {}


def attributes_of_upload(given: Mapping[str, str], replaced: Mapping[str, str]) -> dict[str, str]:
    """Return the attributes for an upload. It stays private like the version that it replaces, unless it names an ACL.

    An empty ACL in `given` asks for none.
    """
    found = {**inherited_acl(replaced), **given}
    return {name: text for name, text in found.items() if text or name != ACL}


def attributes_of_copy(source: Mapping[str, str], replaced: Mapping[str, str], *, same_file: bool) -> dict[str, str]:
    """Return the attributes for a version that is copied, moved or restored from a version with those in `source`.

    `replaced` has the attributes of the target's last version. The result is private if either version is. It is public
    only if both are, and `same_file` is set: an existing file gets one of its own older versions back.
    """
    found = {name: text for name, text in source.items() if name not in (ACL, ACL_PERMISSION)}
    if "private" in (source.get(ACL), replaced.get(ACL)):
        found[ACL] = "private"
    elif same_file and has_public_acl(source) and has_public_acl(replaced):
        found |= {name: replaced[name] for name in (ACL, ACL_PERMISSION) if name in replaced}
    return found
