"""What a node reports about itself and the cluster: to its peers, to clients, and as metrics."""
