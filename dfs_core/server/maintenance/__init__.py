"""Finding and replacing missing and damaged copies, collecting garbage, and counting the health of the cluster."""
