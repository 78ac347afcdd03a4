"""The third stage of a sync: carry out the steps of a plan."""
