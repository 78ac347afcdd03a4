"""Tests for third-party chunk store backends (see docs/store.md)."""
