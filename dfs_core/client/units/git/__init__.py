"""Git directories. git itself is never run."""
