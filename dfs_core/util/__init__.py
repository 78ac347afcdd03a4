"""Small utilities that know nothing about clusters."""
