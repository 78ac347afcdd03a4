"""The dashboard's connection to a cluster, the events that it produces, and the base classes of all views."""
