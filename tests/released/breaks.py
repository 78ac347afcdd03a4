"""What the last release offered, and the current version has removed on purpose.

Each entry needs a gain for users, and an upgrade step in the changelog. Empty the lists when a release is recorded.
"""

DELIBERATE_BREAKS = {  # by kind of interface, each as its test reports it
    "command line": ["dfs-core downgrade: is gone"],  # it converted data for 0.2.0 and 0.1.0
    "json": ["recovery force-quorum --yes[].outdated is gone"],  # it listed nodes before 0.9.0, which cannot connect
}
