"""The parts of TLS that nodes and gateways share: certificate authorities, private keys and the order of ciphers."""
