"""The wire and log formats: frames, messages, log commands and their codecs."""
