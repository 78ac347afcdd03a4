"""The zstd module: that of the standard library, or its backport before Python 3.14.

Importing this module raises ConfigError without zstd, which is an optional part of a Python that was built from source.
"""

import sys

from dfs_core.errors import ConfigError

if sys.version_info >= (3, 14):
    try:
        from compression import zstd
    except ImportError as error:
        raise ConfigError(
            "this Python was built without zstd, which dfs needs: build it again with the headers of libzstd installed"
            " (libzstd-dev), or install dfs with another Python"
        ) from error
else:
    from backports import zstd

__all__ = ["zstd"]
