"""The versions of a file, and which of them are kept."""
