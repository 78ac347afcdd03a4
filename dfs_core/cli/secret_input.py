"""Read the secret of an access key from a file that a person typed or pasted. No message quotes the secret."""

from __future__ import annotations

import re
from typing import BinaryIO

from dfs_core.cli.terminal import say
from dfs_core.disk.whole_files import FileTooLarge, read_rest
from dfs_core.errors import InvalidInput
from dfs_core.util.typed_text import TypingMistake, check_plain_text, decode, describe_character, unquoted

_BYTES_MAX = 4096
# A line of an environment file, or of the configuration of the AWS tools, rclone or s3cmd.
_ASSIGNMENT = re.compile(r"(?:export\s+)?(?:\w*secret_?(?:access_?)?key|\w+_password)\s*[=:]\s*(.*)", re.IGNORECASE)


def read_secret(file: BinaryIO) -> str:
    """Return the secret in `file`: its only line, or the value of its only line like AWS_SECRET_ACCESS_KEY=VALUE.

    Quotes around the secret are removed. Raises InvalidInput if the file does not have exactly one valid secret.
    """
    try:
        return _secret_in(decode(read_rest(file, _BYTES_MAX)))
    except FileTooLarge:
        raise InvalidInput(
            f"the secret file has more than {_BYTES_MAX:,} bytes: give a file with only the secret"
        ) from None
    except TypingMistake as mistake:
        raise InvalidInput(f"the secret file, {mistake}") from None


def _secret_in(text: str) -> str:
    check_plain_text(text)
    lines = [(number, line.strip()) for number, line in enumerate(text.split("\n"), 1) if line.strip()]
    if not lines:
        raise InvalidInput("the secret file is empty")
    assigned = [(number, found[1]) for number, line in lines if (found := _ASSIGNMENT.fullmatch(line))]
    (number, value), *others = assigned or lines
    if others:
        raise TypingMistake(others[0][0], "this line could be the secret too: give a file with only the secret")
    if assigned and re.search(r"\s#", value) and unquoted(value) == value:
        raise TypingMistake(number, "a comment follows the secret: delete the comment")
    secret = unquoted(value)
    if not secret:
        raise TypingMistake(number, "the secret is empty: write it on this line")
    if odd := re.search("[^ -~]", secret):
        what = f"character {odd.start() + 1} of the secret is {describe_character(odd[0])}"
        raise TypingMistake(number, f"{what}, but a secret has only printable ASCII characters: copy it again")
    if secret != value:
        say("the quotes around the secret were removed; if they belong to it, put another pair around them")
    return secret
