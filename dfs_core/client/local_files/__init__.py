"""Read, write and rename the user's files safely. Nothing here reaches a node."""
