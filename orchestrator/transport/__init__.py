"""Hosts: commands and files over SSH, in containers, and on this machine.

`locate` finds a node, and `pool` returns its `Machine`, which implements `engine.host.Host` over a transport: `ssh`,
`process` or `local`. `config` reads the SSH settings, `known_hosts` checks host keys, and `keyring` loads the user's
keys. `detached` runs commands that outlive the connection, and `recorded` logs what a run does on a host.
"""
