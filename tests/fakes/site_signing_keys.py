"""The keyrings of apt on a host of the simulated cluster."""

import base64

from orchestrator.commands.upgrade.signing_key.steps import READ_KEYS, WRITE_KEYS
from orchestrator.maintenance.kubeadm.packages.sources import APT
from tests.fakes.services import section
from tests.fakes.site_parts import HostPart

LEGACY_ENTRY = "deb https://apt.kubernetes.io/ kubernetes-xenial main"


class SigningKeysOnHost(HostPart):
    def answers(self):
        return {READ_KEYS: self._read, APT.published_keys: lambda *_: self.machine.keys}

    def commands(self):
        return {WRITE_KEYS: self.write_keys, APT.move_script: self.move_repository}

    def _read(self, path):
        content = self.machine.files.get(path)
        return "" if content is None else section("key", text=base64.b64encode(content).decode())

    def move_repository(self, url, key, stdin):
        for path, content in self.machine.files.items():
            if content == LEGACY_ENTRY.encode():
                self.machine.files[path] = f"deb {url}/deb/ /\n".encode()

    def write_keys(self, path, stdin):
        self.machine.files[path] = stdin
