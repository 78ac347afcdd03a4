"""Benchmarks of dfs. `python -m bench` prints their results and saves them in bench/results/.

Ratios between results carry over to other machines; absolute figures do not.
"""

import os

os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # allow .pyc files: an installed program does not compile at each start
