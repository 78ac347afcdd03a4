"""`Client` and `SyncClient`: the methods with which a program uses a node."""
