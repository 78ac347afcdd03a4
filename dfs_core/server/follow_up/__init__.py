"""The steps that must follow a theft or a recovery, which the cluster remembers and shows as problems."""
