"""The first picture, the terminal, and the end."""
