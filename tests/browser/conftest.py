"""These tests need Chromium and are not collected without it. .ci/run installs it if possible."""

from .chromium import binary

collect_ignore_glob = [] if binary() else ["test_*.py"]
