"""Compare dfs with SeaweedFS, MinIO and Garage on one machine."""
