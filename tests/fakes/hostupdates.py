"""The OS packages of an in-memory host: what apt would update, download and install."""

from dataclasses import dataclass, field

#: `df` of the directories for downloads and binaries, which are on one disk.
DISK = "/dev/vda 9000000 1 8000000 1% /"


@dataclass
class FakeSystem:
    """A host's packages, other than those of Kubernetes.

    Attributes:
        installed: Name -> version.
        offered: Name -> version in the repository.
        asks: Packages whose scripts ask for a reboot when they are installed; a plan cannot know.
        restarts: Packages that restart the container runtime.
        fetched: Packages as they were downloaded, such as `curl=8.1`.
    """

    installed: dict = field(default_factory=lambda: {"curl": "8.0", "libc6": "2.36", "nfs-common": "2.6"})
    offered: dict = field(default_factory=dict)
    asks: set = field(default_factory=set)
    restarts: set = field(default_factory=set)
    fetched: set = field(default_factory=set)

    def newer(self):
        """Name -> version, of all updates."""
        return {name: new for name, new in self.offered.items() if self.installed.get(name) != new}

    def fetch(self, wanted):
        """As the command does, in stages."""
        yield 5.0
        self.fetched |= set(wanted)
        return 0

    def install(self, machine, wanted):
        """Install one package at a time. A power cut leaves the remaining ones unchanged."""
        for name, _, version in (each.partition("=") for each in wanted):
            yield 2.0
            if name in self.restarts:
                machine.site.rules.disturbs(machine)
            self.installed[name] = version
            machine.needs_reboot |= name in self.asks or name == "libc6"
        yield 1.0
        return 0

    def would_update(self, section):
        """The answer of `UPDATES`, as apt gives it."""
        updates = self.newer().items()
        simulated = "\n".join(
            f"Inst {n} [{self.installed[n]}] ({new} Debian:12.5/stable [amd64])" for n, new in updates
        )
        files = "\n".join(f"'http://198.18.0.1/{n}.deb' {n}_{new}_amd64.deb 300000 SHA256:0" for n, new in updates)
        return "".join(
            (
                section("system", "apt", text="Debian GNU/Linux 12 (bookworm)"),
                section("absent", text=""),
                section("simulated", "0", text=simulated),
                section("download", text=files),
                section("free", text=f"Filesystem blocks used free use on\n{DISK}\n{DISK}\n{DISK}"),
                section("reboots", text=""),
                section("restarts", text="\n".join(self.restarts)),
            )
        )

    def state_of(self, wanted, section):
        """The answer of `INSTALLED`."""
        pairs = [each.partition("=")[::2] for each in wanted]
        lines = [f"{name}\t{self.installed[name]}\tinstall ok installed" for name, _ in pairs]
        return "".join(
            (
                section("auto", text=""),
                section("packages", text="\n".join(lines)),
                section("reached", text="\n".join(name for name, new in pairs if self.installed[name] == new)),
            )
        )
