"""A folder of this machine beside one of the store: comparing, copying and synchronising both."""
