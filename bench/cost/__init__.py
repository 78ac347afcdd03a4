"""Count the calls that storing and retrieving files cost, and compare them with those of a release."""
