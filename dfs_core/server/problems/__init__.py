"""The cluster's list of problems as one node sees it, and the checks that belong to no other part of the node."""
