"""How requests reach a node: connecting, retrying, paging, and the confirmation of reads."""
