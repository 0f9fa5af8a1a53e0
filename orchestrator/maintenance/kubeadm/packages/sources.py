"""The sources of a host's Kubernetes binaries: apt, dnf or plain files.

Each has a subdirectory, such as `apt/`, whose scripts have the same names and arguments:

| script          | does |
|-----------------|------|
| `installed.sh`  | prints installed versions, holds, unfinished work and repositories, for `queries.HOST_VERSIONS` |
| `offers.sh`     | prints the versions that the repository of a minor version offers |
| `unpack.sh`     | puts a new kubeadm or kubelet into a temporary directory, for its checks |
| `prefetch.sh`   | downloads packages, and the images of a control plane, while the node is in service |
| `repository.sh` | changes to the repository of another minor version |
| `legacy.sh`     | defines what the move from the legacy repository to pkgs.k8s.io needs |
| `install.sh`    | defines `install_packages`, which upgrades or downgrades, and leaves holds as they were |

Plain files have no repository: `files/locations.py` finds them, and `staging_steps.py` sends them.
"""

from __future__ import annotations

from dataclasses import dataclass

from orchestrator.cluster.facts.sections import Query, define
from orchestrator.shell import script

# These two scripts are next to this module, and all sources share them.
#: Only calls `install_packages`. Not to be confused with a source's own `install.sh`, which defines that function.
_INSTALL_ONLY = "install.sh"
#: Installs packages, and restarts the kubelet if it is one of them.
INSTALL_AND_RESTART = "install_and_restart.sh"


@dataclass(frozen=True, slots=True)
class BinarySource:
    """One way to get binaries onto a host."""

    name: str  # as `HostFacts.install_method`, and the directory of the scripts
    diagnostic_commands: str  # commands that show why an installation fails, for hints
    list_versions_command: str  # a command that lists the versions that a host can get

    @property
    def offers(self) -> Query:
        """The query for what the repository of a minor version offers. `FILES` has none."""
        return define("offers", self.script("offers"), 120.0)

    @property
    def preflight(self) -> Query:
        """The query for the preflight of another version's kubeadm, which is not installed."""
        return define("preflight", self.after_unpack("preflight.sh"), 180.0)

    @property
    def published_keys(self) -> Query:
        """The query for the signing keys of a repository that the host does not use yet. `FILES` has none."""
        return define("published keys", script(__file__, f"{self.name}/legacy.sh", "published_keys.sh"), 120.0)

    @property
    def move_script(self) -> str:
        """The script that moves a host from the legacy repository. `FILES` has none."""
        return script(__file__, f"{self.name}/legacy.sh", "move_repository.sh")

    def after_unpack(self, main_script: str) -> str:
        """Return a script's text: the functions of this source's `unpack.sh`, then `main_script`, which calls them."""
        return script(__file__, f"{self.name}/unpack.sh", main_script)

    def script(self, name: str) -> str:
        """Return a script of the source, such as `prefetch`."""
        return script(__file__, f"{self.name}/{name}.sh")

    def install_script(self, main_script: str = _INSTALL_ONLY) -> str:
        """Return a script's text: this source's `install_packages` function, then `main_script`, which calls it."""
        return script(__file__, f"{self.name}/install.sh", main_script)


APT = BinarySource(
    name="apt",
    diagnostic_commands="`dpkg --audit`, `df -h` and `apt-get update`",
    list_versions_command="apt-cache madison kubeadm",
)
DNF = BinarySource(
    name="dnf",
    diagnostic_commands="`dnf check`, `df -h` and `dnf makecache`",
    list_versions_command="dnf repoquery --setopt='disable_excludes=all,*' kubeadm",
)
FILES = BinarySource(
    name="files",
    diagnostic_commands="`df -h`",
    list_versions_command="ls $(dirname $(which kubelet))/.orchestrator",
)
SOURCES = {source.name: source for source in (APT, DNF, FILES)}
