"""The speed budgets of the dashboard, which its benchmarks share."""

FIRST_DATA_MS = 800
FIRST_ROWS_RATIO = 2  # the time until Home or a folder has rows, with many files and with a hundred
VIEW_SWITCH_MS = 50  # of CPU time
IDLE_PERCENT, BUSY_PERCENT = 2, 5  # of one core
MEMORY_MIB = 200  # with a million files
