"""Tests for third-party chunk store backends (see docs/internals/store.md)."""
