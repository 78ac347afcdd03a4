"""The jobs of a household at any size, from the first upload to a fire."""
