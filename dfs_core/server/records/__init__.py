"""Small state that the full nodes share without the log, so that it also works without a majority."""
