"""A benchmark of nodes with millions of synthetic files on disks with synthetic delays."""
