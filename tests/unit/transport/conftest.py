"""Socket tests run under both asyncio's event loop and uvloop; the rest only under asyncio's (real nodes use
uvloop).
"""

import asyncio

import uvloop

UNDER_BOTH_LOOPS = {"test_sockets.py"}


def pytest_asyncio_loop_factories(config, item):
    plain = {"asyncio": asyncio.new_event_loop}
    return plain | {"uvloop": uvloop.new_event_loop} if item.path.name in UNDER_BOTH_LOOPS else plain
