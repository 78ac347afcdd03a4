"""Pure values, rules and state machines. Nothing in this package uses the network or a disk."""
