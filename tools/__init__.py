"""Programs that build dfs for release. They are not part of the installed product."""
