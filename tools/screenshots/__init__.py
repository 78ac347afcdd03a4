"""Take the pictures of the dashboard that the manual shows: `make screenshots`."""
