"""Lock the whole cluster, and keep the proof that its owner has the recovery sheet."""
