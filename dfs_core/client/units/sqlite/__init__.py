"""What dfs knows about SQLite databases, which are valid only together with their journals."""
