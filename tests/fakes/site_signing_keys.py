"""The keyrings of apt on a host of the simulated cluster."""

import base64

from orchestrator.commands.upgrade.signing_key.steps import READ_KEYS, WRITE_KEYS
from tests.fakes.services import section
from tests.fakes.site_parts import HostPart


class SigningKeysOnHost(HostPart):
    def answers(self):
        return {READ_KEYS: self._read}

    def commands(self):
        return {WRITE_KEYS: self.write_keys}

    def _read(self, path):
        content = self.machine.files.get(path)
        return "" if content is None else section("key", text=base64.b64encode(content).decode())

    def write_keys(self, path, stdin):
        self.machine.files[path] = stdin
