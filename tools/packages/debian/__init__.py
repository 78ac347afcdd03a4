"""The control files and maintainer scripts of the Debian package."""
