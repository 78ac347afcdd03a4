"""Files that are valid only together, and that every command therefore transfers as a unit."""
