"""The disks of one node: their list, the chunk store that spans them, and moving chunks between them."""
