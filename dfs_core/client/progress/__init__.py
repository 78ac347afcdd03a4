"""The progress of jobs: counted here, and reported to the node for its dashboards."""
