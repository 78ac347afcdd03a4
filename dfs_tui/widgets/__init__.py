"""Text, tables, fields and dialogs that know nothing of dfs."""
