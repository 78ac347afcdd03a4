"""Socket tests run in real time, on both asyncio's event loop and uvloop."""

import asyncio

import uvloop


def pytest_asyncio_loop_factories(item):
    if item.path.name == "test_sockets.py":
        return {"asyncio": asyncio.new_event_loop, "uvloop": uvloop.new_event_loop}
    return None
