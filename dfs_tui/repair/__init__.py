"""The box Repair of the Nodes view: repair progress, background workers and the recovery sheet."""
