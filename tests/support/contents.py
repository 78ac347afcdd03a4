"""Reproducible file contents that compress well, or not at all."""

from random import Random

_WORDS = [Random(number).randbytes(4).hex().encode() for number in range(300)]


def text(size, seed=0):
    return b" ".join(Random(seed).choices(_WORDS, k=size // 9 + 1))[:size]


def noise(size, seed=0):
    return Random(seed).randbytes(size)


def inserted(content, at, new=b"one more line\n"):
    return content[:at] + new + content[at:]
