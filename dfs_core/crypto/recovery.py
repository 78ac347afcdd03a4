"""The cryptography for recovering from the loss of all full nodes: the recovery sheet and snapshot pointers.

**The recovery sheet** holds the cluster's secrets on paper, printed in groups of five letters. Anyone who has it can
decrypt everything in the cluster.

    "dfsR1-" + base32( version u8 = 1 | cluster id 16 | secrets document | check 4 )

**Recovery authority.** Vaults accept only members, and the member list cannot be changed without full nodes. A key
pair, the *recovery authority*, is therefore derived from each cluster secret. All nodes know its certificate from the
log; full nodes and the sheet have the private key. Its owner may fetch encrypted chunks and introduce a new member
list, and nothing else. `rotate` starts a new *epoch* with a new cluster secret, after which older sheets and removed
full nodes have no access.

**Snapshot pointers.** Vaults cannot decrypt the catalog. Each keeps a few pointers to a *root* chunk, which lists the
chunks of a catalog snapshot with their secrets, and which can be decrypted with the sheet's secret.

    root     context = "dfsN1" | epoch u32 | lp(cluster id) | lp(number u64)               (also the associated data)
             seed    = BLAKE3(key = snapshot secret)("seed" | context | plain), its first 16 bytes
             secret  = BLAKE3(key = snapshot secret)("root" | context | seed)
             sealed  = "dfsN1" | epoch u32 | seed 16 | ciphertext | tag 16;  address = BLAKE3(sealed)

    pointer  "dfsP1" | msgpack array [cluster, epoch, generation, number, taken at, root address, root bytes, size,
             public key] | signature 64 of all preceding bytes

As in `seal.py`, the root's secret depends on its content, so no secret encrypts two different plaintexts. A full node
signs each pointer, and vaults keep only signed pointers. A root decrypts only for its own cluster, epoch and number.
"""

from __future__ import annotations

import base64
import binascii
import re
import struct
import textwrap
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from difflib import SequenceMatcher
from itertools import accumulate, islice

import msgspec
from blake3 import blake3
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers import Cipher
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.ciphers.algorithms import AES
from cryptography.hazmat.primitives.ciphers.modes import CTR

from dfs_core.crypto.identity import PUBLIC_KEY_BYTES, SIGNATURE_BYTES, Identity, node_id_of_public_key, verify
from dfs_core.crypto.seal import SEED_BYTES
from dfs_core.crypto.secrets import FIRST_EPOCH, ClusterSecrets
from dfs_core.errors import InvalidInput, SealBroken
from dfs_core.limits import CHUNK_BYTES_MAX, SEAL_OVERHEAD_BYTES
from dfs_core.model.content.manifest import EPOCH_MAX
from dfs_core.model.ids import Address, ClusterId, NodeId
from dfs_core.reader import LIBRARIES, READER_NAME, README_NAME
from dfs_core.util.typed_text import decode

PREFIX = "dfsr1-"
TITLE = "dfs recovery sheet"
_VERSION = 1
_CHECK_BYTES = 4
_GROUP, _GROUPS_A_LINE = 5, 8
_WORD = re.compile(r"[a-z0-9-]+")
_NO_LETTER = re.compile(r"[^a-z2-7]")
_LETTERS = "abcdefghijklmnopqrstuvwxyz234567"
_CODE_LETTERS = [-(-8 * (60 + 36 * epochs) // 5) for epochs in range(1, 16)]  # code length for 1 to 15 secret epochs
_MISTAKES_NAMED = 3
_SIMILARITY_MIN = 0.6  # of a retyped part and the part that it replaces: three letters of a group
_COPIED_PREFIX = re.compile(r"dfs ?r ?[1li]")
_COPIES_MAX, _COPY_CHARACTERS_MAX = 8, 8192  # these bound the search in a large file that is no sheet
# A code has no 0, 1, 8 or 9, so these digits stand for the letters that they resemble.
_LOOKALIKES = (str.maketrans("0189", "olbg"), str.maketrans("0189", "oibg"))
# The "r" of any text that the reader, or `parse` of some release, could take for the prefix of a code.
_FALSE_PREFIX = re.compile(r"(d[^a-z0-9]*f[^a-z0-9]*s[^a-z0-9]*)(r)(?=[^a-z0-9]*[1liİ])", re.ASCII | re.IGNORECASE)
_LINE_WIDTH = 78
_PURPOSE_TEXT = "This sheet opens all files that the program dfs keeps, encrypted, on the disks of its machines."
# Desktops mount a disk below one of these two directories, and only root may open a data directory. The options are
# quoted because commands accept the words of a sheet as arguments, so no word may begin with a hyphen.
_SHOW_README_COMMAND = f'sudo find /media /run/media "-name" {README_NAME} "-exec" cat {{}} + "-quit"'
_INSTRUCTIONS = (
    "These are Linux disks. If Windows or macOS offers to format or initialize one, REFUSE: that would erase it. To get"
    " the files without dfs:",
    '1. Start a computer with Linux from a USB stick; ubuntu.com explains how. Choose "Try", never "Install".',
    '2. Connect the disks. In the program "Files", click on each disk.',
    '3. In the program "Terminal", type this line. It finds the instructions on the disks, often in var/lib/dfs, and'
    " shows them:",
    _SHOW_README_COMMAND,
    f"The instructions use the reader, {READER_NAME}. It needs Python, and only these libraries with their"
    f" dependencies: {', '.join(LIBRARIES)} (before Python 3.14).",
    "Warning: a vault's machine could have changed the reader. Prefer a copy that was kept with this sheet, or is on a"
    " full node (the owner's machine). Otherwise install the libraries, stay offline from then until you shut Linux"
    " down, and never give the disk back to its host: a changed reader could write the code onto it.",
)


@dataclass(frozen=True, slots=True)
class RecoverySheet:
    """The content of a recovery sheet: a cluster's id and secrets, kept on paper to restore the cluster from vaults.

    The repr shows neither the secrets nor the recovery code that encodes them.
    """

    cluster: ClusterId
    secrets: ClusterSecrets
    # The name and the addresses of each vault. They are printed for people, and `parse` does not read them.
    vaults: Sequence[tuple[str, Sequence[str]]] = field(default=(), compare=False)

    def code(self) -> str:
        """Return the recovery code as one string without spaces."""
        body = bytes([_VERSION]) + self.cluster.digest + self.secrets.encode()
        data = body + blake3(body).digest(length=_CHECK_BYTES)
        return PREFIX + base64.b32encode(data).decode("ascii").rstrip("=").lower()

    @property
    def epochs(self) -> tuple[int, ...]:
        """The numbers (epochs) of the cluster secrets on this sheet."""
        return tuple(self.secrets.epochs)

    @property
    def gaps(self) -> list[int]:
        """The earlier epochs whose secrets this sheet lacks, because the node that printed it lacked them."""
        return [number for number in range(FIRST_EPOCH, self.secrets.current) if number not in self.secrets.epochs]

    def qr_text(self) -> str:
        """Return the recovery code in upper case, which a QR code stores more compactly. `parse` accepts it, too."""
        return self.code().upper()

    def text(self) -> str:
        """Format the sheet as text, to print or to copy by hand. Only the lines of the code are indented."""
        letters = self.code()[len(PREFIX) :]
        groups = [letters[at : at + _GROUP] for at in range(0, len(letters), _GROUP)]
        lines = [" ".join(groups[at : at + _GROUPS_A_LINE]) for at in range(0, len(groups), _GROUPS_A_LINE)]
        return "\n".join([*self.heading(), f"  {PREFIX}", *(f"  {line}" for line in lines)])

    def heading(self) -> list[str]:
        """Return the lines above the code: the title and the explanation.

        Every release accepts them, because the title is first, and no line is empty, which would end a typed sheet.
        """
        without = f", WITHOUT {epochs_text(self.gaps)}" if self.gaps else ""
        lines = [f"{TITLE} of cluster {self.cluster}, epoch {self.secrets.current}{without}"]
        for paragraph in (f"{_PURPOSE_TEXT} {self._vaults_text()}", *_INSTRUCTIONS):
            lines += textwrap.wrap(paragraph, _LINE_WIDTH, break_long_words=False, break_on_hyphens=False)
        return lines

    def _vaults_text(self) -> str:
        """Name the vaults. A vault chooses its own name and addresses, so they must never pass for a second code."""
        if not self.vaults:
            return "No vault (backup machine) was known when it was printed."
        named = (f"{name} at {', '.join(addresses) or 'an unknown address'}" for name, addresses in self.vaults)
        text = "".join(each if each.isprintable() else "?" for each in "; ".join(named))
        text = _FALSE_PREFIX.sub(lambda found: f"{found[1]}%{ord(found[2]):x}", text)  # as in a URL
        return f"Its vaults (backup machines) when it was printed: {text}."

    @classmethod
    def parse(cls, text: str) -> RecoverySheet:
        """Parse a recovery sheet. Raises InvalidInput, with the reason, if `text` contains no valid code.

        Everything except letters, digits and hyphens is ignored, so the code may be wrapped, quoted, indented, or
        surrounded by other text. If there are several sheets of one cluster, the newest is returned; sheets of
        different clusters are an error. A copy by hand may have hyphens, and digits for the letters that they resemble.
        """
        copies = _hand_copies(text)
        readings = dict.fromkeys(PREFIX + copy.translate(table) for copy in copies for table in _LOOKALIKES)
        codes = (code for reading in (text, *readings) for code in _codes(reading))
        found = [sheet for start, ends in codes if (sheet := _first_valid(start, ends)) is not None]
        if not found:
            if not copies and PREFIX not in "".join(_WORD.findall(text.lower())):
                raise InvalidInput(f"no recovery code found: a recovery code starts with {PREFIX!r}")
            hint = _mistake_in(copies[0]) if copies else ""
            raise InvalidInput(f"the recovery code has a typing mistake or is cut short{hint}")
        if len({sheet.cluster for sheet in found}) > 1:
            raise InvalidInput("the input contains recovery sheets of several clusters: give only one of them")
        return max(found, key=lambda sheet: sheet.secrets.current)

    @classmethod
    def read(cls, data: bytes) -> RecoverySheet:
        """Parse a sheet from a file: a text, or an image that also contains the code as text."""
        text = decode(data, replace=True)  # the code is ASCII
        if PREFIX not in text.lower() and (data.startswith(b"\x89PNG") or "<svg" in text[:500]):
            raise InvalidInput("this picture has the recovery code only as a QR code: scan it, and enter the text")
        return cls.parse(text)


def epochs_text(numbers: Sequence[int]) -> str:
    """Return a phrase such as "secret epochs 1, 3"."""
    return f"secret epoch{'s' if len(numbers) > 1 else ''} {', '.join(map(str, numbers))}"


def has_code_prefix(text: str) -> bool:
    """Return whether `text` contains the beginning of a recovery code, perhaps as it was copied by hand."""
    return _COPIED_PREFIX.search(text.lower()) is not None


def is_valid_code(text: str) -> bool:
    """Return whether `RecoverySheet.parse` accepts `text`."""
    try:
        RecoverySheet.parse(text)
    except InvalidInput:
        return False
    return True


def resembles_code(text: str) -> bool:
    """Return whether `text` is meant as a recovery code, although even its prefix may be wrong or missing."""
    if has_code_prefix(text):
        return True
    return TITLE not in text.lower() and len("".join(_groups(text))) >= _CODE_LETTERS[0]  # not just the explanation


def with_retyped_part(text: str, part: str) -> str:
    """Return the mistyped or incomplete code `text` with `part` in its place: a group, a line or the whole code.

    The checksum shows the place of the last correction. Before that, `part` replaces the groups that resemble it, or
    else continues the code.
    """
    if is_valid_code(part):
        return part
    if is_valid_code(text):  # an outdated sheet, and the start of a newer one
        return f"{text} {part}"
    groups, retyped = _groups(text), _groups(part)
    if code := _spliced("".join(groups), "".join(retyped)):
        return code
    if not resembles_code(text):
        return f"{text} {part}"
    letters = "".join(retyped)

    def similarity(at: int) -> float:
        return SequenceMatcher(None, "".join(groups[at : at + len(retyped)]), letters, autojunk=False).ratio()

    at = max(range(len(groups)), key=similarity, default=0)
    if len(letters) >= _GROUP and similarity(at) >= _SIMILARITY_MIN:
        groups[at : at + len(retyped)] = retyped
    elif len("".join(groups)) not in _CODE_LETTERS:
        groups += retyped
    return " ".join((PREFIX, *groups))


def _groups(text: str) -> list[str]:
    """Return the groups of letters in a code or a part of it, also if it was typed without spaces."""
    groups = []
    for word in _WORD.findall(next(iter(_hand_copies(text)), text.lower().replace("-", " "))):
        size = _GROUP if len(word) >= 2 * _GROUP else len(word)
        groups += [word[at : at + size] for at in range(0, len(word), size)]
    return groups


def _spliced(letters: str, part: str) -> str:
    """Return the valid code that consists of the start of `letters`, `part` and the end of `letters`, or ""."""
    for length in (each for each in _CODE_LETTERS if each <= len(letters) + len(part)):
        for start in range(0, length - len(part) + 1, _GROUP):
            code = letters[:start] + part + letters[len(letters) - (length - start - len(part)) :]
            with suppress(InvalidInput):  # `parse` reports that a newer dfs has made it
                if any(_first_valid(code.translate(table), [length]) for table in _LOOKALIKES):
                    return PREFIX + code
    return ""


def _hand_copies(text: str) -> list[str]:
    """Return the text after each prefix of a code, however that was copied, in lower case and without hyphens."""
    text = text.lower().replace("\\n", " ")
    starts = [found.end() for found in islice(_COPIED_PREFIX.finditer(text), _COPIES_MAX)]
    return [text[at : at + _COPY_CHARACTERS_MAX].replace("-", " ") for at in starts]


def _codes(text: str) -> Iterator[tuple[str, list[int]]]:
    """Find the candidates for a recovery code in `text`.

    For each occurrence of the code's prefix, yield the letters after it and the positions at which the code may end.
    """
    words = _WORD.findall(text.lower().replace("\\n", " "))  # JSON escapes newlines like this
    letters = "".join(words)
    ends = list(accumulate(map(len, words)))
    start = letters.find(PREFIX)
    while start >= 0:
        begin = start + len(PREFIX)
        start = letters.find(PREFIX, begin)
        rest = letters[begin:]
        wrong = _NO_LETTER.search(rest)
        most = wrong.start() if wrong else len(rest)
        yield rest[:most], [end - begin for end in ends if 0 < end - begin <= most]


def _first_valid(letters: str, ends: Sequence[int]) -> RecoverySheet | None:
    """Decode a recovery code of unknown length, by cutting `letters` at each of `ends` until the checksum is valid.

    Returns None if no length fits. Raises InvalidInput if a newer dfs made the code.
    """
    for end in ends:
        try:
            data = base64.b32decode(letters[:end].upper() + "=" * (-end % 8))
        except binascii.Error:  # no code has this length
            continue
        body, check = data[:-_CHECK_BYTES], data[-_CHECK_BYTES:]
        if len(body) <= 1 + ClusterId.size or check != blake3(body).digest(length=_CHECK_BYTES):
            continue
        if body[0] != _VERSION:
            raise InvalidInput("this recovery code was made by a newer dfs: upgrade dfs on this machine")
        return RecoverySheet(ClusterId(body[1 : 1 + ClusterId.size]), ClusterSecrets.decode(body[1 + ClusterId.size :]))
    return None


def _mistake_in(copy: str) -> str:
    """Locate the typing mistake in a hand-copied code. Return a hint to add to the error, or "" if unknown."""
    words = _WORD.findall(copy)
    odd = [place for place, word in enumerate(words[:-1]) if len(word) != _GROUP]
    if odd and len(odd) * 4 < len(words):  # otherwise it was not typed in groups
        where = "; ".join(
            f"{_describe_group(place)} has {len(words[place])} letters" for place in odd[:_MISTAKES_NAMED]
        )
        return f": {where} instead of {_GROUP}"
    typed = "".join(words)
    letters = typed.translate(_LOOKALIKES[0])
    for length in (each for each in reversed(_CODE_LETTERS) if each <= len(letters)):
        code = letters[:length]
        if found := _corrected(code):
            at, right = found
            group = slice(at - at % _GROUP, at - at % _GROUP + _GROUP)
            return f": {_describe_group(at // _GROUP)} should be {right[group]!r}, not {typed[group]!r}"
    wrong = [at for at, letter in enumerate(typed) if letter not in _LETTERS]
    if wrong and len(letters) >= _CODE_LETTERS[0]:
        named = "; ".join(f"{_describe_group(at // _GROUP)} has a {typed[at]!r}" for at in wrong[:_MISTAKES_NAMED])
        return f": {named}, but a code has only letters and the digits 2 to 7"
    if len(letters) in _CODE_LETTERS:
        return ". The code has the right length, so several letters must be wrong: compare each group with the sheet"
    if longer := next((each for each in _CODE_LETTERS if each > len(letters)), None):
        return (
            f": it has {len(letters)} letters, {longer - len(letters)} fewer than the next possible length. Check for a"
            f" missing group ({_GROUP} letters) or line ({_GROUP * _GROUPS_A_LINE})"
        )
    return ""


def _describe_group(group: int) -> str:
    return f"group {group % _GROUPS_A_LINE + 1} of line {group // _GROUPS_A_LINE + 1}"


def _corrected(code: str) -> tuple[int, str] | None:
    """Try to fix `code` by replacing one letter, or by swapping it with the next letter.

    Returns the position and the corrected code, or None if no such change gives a valid checksum. The code is handled
    as one integer for speed, since many thousands of variants are tried.
    """
    digits = [_LETTERS.index(letter) for letter in code]
    spare = 5 * len(digits) % 8  # padding bits after the last byte
    whole = sum(digit << 5 * (len(digits) - 1 - at) for at, digit in enumerate(digits))

    def is_right(number: int) -> bool:
        data = (number >> spare).to_bytes(5 * len(digits) // 8)
        return data[-_CHECK_BYTES:] == blake3(data[:-_CHECK_BYTES]).digest(length=_CHECK_BYTES)

    for at in range(len(code)):
        shift, digit = 5 * (len(digits) - 1 - at), digits[at]
        for other in range(len(_LETTERS)):
            if is_right(whole ^ (digit ^ other) << shift):
                return at, code[:at] + _LETTERS[other] + code[at + 1 :]
        difference = digit ^ digits[at + 1] if shift else 0
        if difference and is_right(whole ^ difference << shift ^ difference << shift - 5):
            return at, code[:at] + code[at + 1] + code[at] + code[at + 2 :]
    return None


def recovery_authority(secrets: ClusterSecrets, epoch: int) -> Identity:
    """Derive the key pair with which the owner of the recovery sheet authenticates to vaults (the recovery authority).

    `epoch` is the number of the cluster secret to derive it from. Raises SealBroken if that secret is unknown.
    """
    return Identity.from_seed(secrets.authority_seed(epoch))


ROOT_MARKER = b"dfsN1"
POINTER_MARKER = b"dfsP1"
POINTER_BYTES_MAX = 512
_NONCE = bytes(12)
_PREFIX = struct.Struct(">5sI")
ROOT_OVERHEAD_BYTES = _PREFIX.size + SEED_BYTES + SEAL_OVERHEAD_BYTES
ROOT_BYTES_MAX = CHUNK_BYTES_MAX  # before encryption: the root is a single chunk
_PURPOSE = "dfs v1 pointer to a catalog snapshot"
_NUMBER_MAX = 2**63 - 1
_NUMBER_BYTES, _BLOCK_BYTES = 8, 16
_FIRST_COUNTER = _NONCE + (2).to_bytes(4, "big")  # the counter with which AES-GCM encrypts the first block
_ROOT_BEGINS = b"\xa6format"  # name of a root's first msgpack field, which follows the field count


def seal_root(plain: bytes, *, secrets: ClusterSecrets, epoch: int, cluster: ClusterId, number: int) -> bytes:
    """Encrypt the root chunk of snapshot `number`. Raises SealBroken if the epoch's secret is unknown."""
    if not 0 < len(plain) <= ROOT_BYTES_MAX - ROOT_OVERHEAD_BYTES:
        raise ValueError(
            f"internal error: a snapshot's root chunk must have 1 to {ROOT_BYTES_MAX - ROOT_OVERHEAD_BYTES} bytes, not"
            f" {len(plain)}"
        )
    snapshot, context = secrets.snapshot(epoch), _root_context(epoch, cluster, number)
    seed = blake3(b"seed" + context + plain, key=snapshot).digest(length=SEED_BYTES)
    data = AESGCM(_root_secret(snapshot, context, seed)).encrypt(_NONCE, plain, context)
    return _PREFIX.pack(ROOT_MARKER, epoch) + seed + data


def open_root(sealed: bytes | bytearray, *, secrets: ClusterSecrets, cluster: ClusterId, number: int) -> bytes:
    """Decrypt the root chunk of snapshot `number`.

    Raises SealBroken if it was modified, belongs to another cluster or snapshot, or its epoch's secret is unknown.
    """
    if len(sealed) < ROOT_OVERHEAD_BYTES:
        raise SealBroken(
            f"a catalog snapshot is invalid: its root chunk has {len(sealed)} bytes, but needs at least"
            f" {ROOT_OVERHEAD_BYTES}"
        )
    marker, epoch = _PREFIX.unpack_from(sealed)
    if marker != ROOT_MARKER:
        raise SealBroken("the root chunk of a catalog snapshot has an unknown format; a newer dfs may have written it")
    snapshot, context = secrets.snapshot(epoch), _root_context(epoch, cluster, number)
    view = memoryview(sealed)[_PREFIX.size :]
    try:
        return AESGCM(_root_secret(snapshot, context, bytes(view[:SEED_BYTES]))).decrypt(
            _NONCE, view[SEED_BYTES:], context
        )
    except InvalidTag:
        raise SealBroken(
            f"the root chunk of catalog snapshot {number} cannot be decrypted with the given cluster secrets"
        ) from None


def number_of_root(
    sealed: bytes | bytearray, numbers: Iterable[int], *, secrets: ClusterSecrets, cluster: ClusterId
) -> int | None:
    """Find the snapshot number of a root chunk whose pointer is lost, by trying each of `numbers`.

    Returns None if no number fits. Raises SealBroken if the root's epoch is unknown. Only the first block is decrypted,
    which allows about 100,000 attempts per second; the caller then verifies the whole root with `open_root`.
    """
    marker, epoch = _PREFIX.unpack_from(sealed)
    seed = bytes(sealed[_PREFIX.size : _PREFIX.size + SEED_BYTES])
    first = bytes(sealed[_PREFIX.size + SEED_BYTES :][:_BLOCK_BYTES])
    before = blake3(b"root" + _root_context(epoch, cluster, 0)[:-_NUMBER_BYTES], key=secrets.snapshot(epoch))
    for number in numbers if marker == ROOT_MARKER else ():
        hasher = before.copy()
        hasher.update(number.to_bytes(_NUMBER_BYTES, "big") + seed)
        plain = Cipher(AES(hasher.digest()), CTR(_FIRST_COUNTER)).decryptor().update(first)
        if _ROOT_BEGINS in plain:
            return number
    return None


def _root_context(epoch: int, cluster: ClusterId, number: int) -> bytes:
    fields = (cluster.digest, number.to_bytes(_NUMBER_BYTES, "big"))
    return _PREFIX.pack(ROOT_MARKER, epoch) + b"".join(len(field).to_bytes(4, "big") + field for field in fields)


def _root_secret(snapshot: bytes, context: bytes, seed: bytes) -> bytes:
    return blake3(b"root" + context + seed, key=snapshot).digest()


@dataclass(frozen=True, slots=True)
class SnapshotPointer:
    """A record that says where to find a catalog snapshot.

    It holds the address of the snapshot's root chunk, which lists the snapshot's other chunks. A full node signs the
    record with `signed`, and `decode` verifies the signature.
    """

    cluster: ClusterId
    epoch: int
    generation: int  # of the log
    number: int
    taken_at: int  # log index
    root: Address
    root_bytes: int
    size: int  # of the snapshot before encryption
    public_key: bytes
    signature: bytes = b""

    @property
    def node(self) -> NodeId:
        """The id of the node that signed this pointer."""
        return node_id_of_public_key(self.public_key)

    @property
    def rank(self) -> tuple[int, int, int]:
        """The key for sorting pointers from oldest to newest: by log generation, secret epoch and snapshot number."""
        return (self.generation, self.epoch, self.number)

    def signed(self, identity: Identity) -> SnapshotPointer:
        """Return a copy of this pointer signed by `identity`."""
        mine = replace(self, public_key=identity.public_key)
        return replace(mine, signature=identity.sign(_PURPOSE, mine._unsigned()))

    def encode(self) -> bytes:
        """Encode the pointer with its signature, so that any node can forward it."""
        return self._unsigned() + self.signature

    @classmethod
    def decode(cls, data: bytes) -> SnapshotPointer:
        """Decode and verify a pointer. Raises InvalidInput if it is malformed or the signature is wrong."""
        if not len(POINTER_MARKER) + SIGNATURE_BYTES < len(data) <= POINTER_BYTES_MAX:
            raise InvalidInput("malformed snapshot pointer: it has the wrong size")
        unsigned, signature = data[:-SIGNATURE_BYTES], data[-SIGNATURE_BYTES:]
        if not unsigned.startswith(POINTER_MARKER):
            raise InvalidInput("a snapshot pointer has an unknown format; a newer dfs may have written it")
        try:
            found = msgspec.msgpack.decode(unsigned[len(POINTER_MARKER) :], type=_Fields)
        except msgspec.DecodeError:
            raise InvalidInput("malformed snapshot pointer: a field is invalid") from None
        cluster, epoch, generation, number, taken_at, root, root_bytes, size, public_key = found
        if len(public_key) != PUBLIC_KEY_BYTES or not 0 < epoch <= EPOCH_MAX:
            raise InvalidInput("malformed snapshot pointer: a field is invalid")
        if not all(0 <= value <= _NUMBER_MAX for value in (generation, number, taken_at, root_bytes, size)):
            raise InvalidInput("malformed snapshot pointer: a field is invalid")
        verify(public_key, _PURPOSE, unsigned, signature)
        pointer = cls(
            ClusterId(cluster),
            epoch,
            generation,
            number,
            taken_at,
            Address(root),
            root_bytes,
            size,
            public_key,
            signature,
        )
        if pointer._unsigned() != unsigned:
            raise InvalidInput("malformed snapshot pointer: its encoding is not canonical")
        return pointer

    def _unsigned(self) -> bytes:
        fields = (
            self.cluster.digest,
            self.epoch,
            self.generation,
            self.number,
            self.taken_at,
            self.root.digest,
            self.root_bytes,
            self.size,
            self.public_key,
        )
        return POINTER_MARKER + msgspec.msgpack.encode(fields)


_Fields = tuple[bytes, int, int, int, int, bytes, int, int, bytes]
