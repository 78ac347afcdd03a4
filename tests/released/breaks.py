"""What the last release offered, and the current version has removed on purpose.

Each entry needs a gain for users, and an upgrade step in the changelog. Empty the lists when a release is recorded.
"""

DELIBERATE_BREAKS = {  # by kind of interface, each as its test reports it
    "command line": [],
    "json": [],
}
