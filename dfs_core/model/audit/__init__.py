"""Comparing the copies that exist with those that should, and deriving repairs and the cluster's health from that."""
