"""The speed budgets of the dashboard, which its benchmarks share."""

FIRST_DATA_MS = 800
VIEW_SWITCH_MS = 15  # of CPU time
IDLE_PERCENT, BUSY_PERCENT = 1, 5  # of one core
