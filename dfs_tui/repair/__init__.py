"""The Repair view: repair progress, background workers and the recovery sheet."""
