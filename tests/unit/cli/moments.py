"""Points in time for options such as `--at`."""

import time
from datetime import datetime

from tests.support.virtual_time import advance


async def now() -> datetime:
    """Return a local time that is after all earlier changes in a cluster, and before all later ones."""
    await advance(0.003)  # the catalog records milliseconds
    moment = datetime.fromtimestamp(time.time()).astimezone()
    await advance(0.003)
    return moment
