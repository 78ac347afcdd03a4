"""What reads and writes sockets runs under both loops; the rest under the plain one, and under uvloop in real nodes."""

import asyncio

import uvloop

UNDER_BOTH_LOOPS = {"test_sockets.py"}


def pytest_asyncio_loop_factories(config, item):
    plain = {"asyncio": asyncio.new_event_loop}
    return plain | {"uvloop": uvloop.new_event_loop} if item.path.name in UNDER_BOTH_LOOPS else plain
