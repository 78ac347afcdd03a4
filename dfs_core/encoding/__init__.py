"""The wire and log formats: frames, messages, log commands and their codecs.

A rolling upgrade must work from the last release, so:

- Different releases exchange fields by name. Give a new field a default, and delete a field only if the last release
  has a default for it.
- Give a new message `protocol = PROTOCOL_MAX`. List a new field in `field_protocols` if the last release must not
  ignore it. A link does not send such a message to that release: it raises `PeerTooOld`, or drops a one-way message. A
  sender with a fallback checks `supports` of the link or mesh first.
"""
