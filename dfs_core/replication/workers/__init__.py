"""Background workers for repair, scrub, garbage collection and other maintenance. `worker.py` defines their
interface.
"""
