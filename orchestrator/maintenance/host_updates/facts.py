"""The queries for a host's pending updates, and their parsers. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from orchestrator.cluster.facts.packages import DEPENDENCIES, KUBERNETES, parse_installed
from orchestrator.cluster.facts.reboot import parse_reboot
from orchestrator.cluster.facts.sections import Sections, define, sections
from orchestrator.engine.plan import StepFacts
from orchestrator.errors import BadUsage, CommandFailed, FactUnreadable, Refused
from orchestrator.shell import script
from orchestrator.text import size

#: All updates, or only security updates. Any other value is a package name.
ALL, SECURITY = "all", "security"

#: Container runtimes and their helpers.
RUNTIME = (
    *("containerd", "containerd.io", "runc", "crun", "cri-o", "cri-o-runc", "conmon", "cri-dockerd"),
    *("docker.io", "docker-ce", "docker-ce-cli", "docker-engine", "moby-engine", "moby-containerd", "moby-runc"),
)
#: The packages of k3s and RKE2. Source: their `install.sh`: the repositories stay enabled, and exclude nothing.
RANCHER = ("rke2-server", "rke2-agent", "rke2-common", "rke2-selinux", "k3s-selinux")
#: Packages that are only updated if `--packages` lists them.
STAYS = (*KUBERNETES, *DEPENDENCIES, *RUNTIME, *RANCHER)
#: Packages that provide the kubelet or a runtime daemon. `runc` exits once a container has started.
_SERVICES = frozenset(
    {"kubelet", *RUNTIME, *RANCHER} - {"runc", "crun", "cri-o-runc", "conmon", "docker-ce-cli", "moby-runc"}
)

#: Packages whose update may briefly interrupt the network of the host and its pods.
_NETWORK = frozenset(
    {
        *("netplan.io", "ifupdown", "ifupdown2", "network-manager", "NetworkManager", "systemd-networkd"),
        *("iptables", "iptables-nft", "iptables-services", "iptables-persistent", "nftables", "firewalld", "ufw"),
    }
)

#: Packages whose update only takes effect after a reboot. Others request a reboot in their maintainer scripts.
#: Source: `/etc/kernel/postinst.d/unattended-upgrades` for kernels; `NEED_REBOOT` in `needs_restarting.py` of
#: dnf-plugins-core 4.3, plus Debian's names for them; needrestart 3.6, which compares the microcode.
_REBOOTS = re.compile(
    r"linux-image-.*|kernel(-rt)?(-core)?|libc6|glibc|systemd|dbus(-broker|-daemon)?|linux-firmware"
    r"|intel-microcode|amd64-microcode|microcode_ctl"
)

#: A package's name, or a pattern with `*` and `?`. Source: Debian Policy 5.6.1; rpm allows capitals and `_`, too.
_NAME = re.compile(r"[A-Za-z0-9*?][A-Za-z0-9+._*?-]*")

#: Source: Debian and RHEL: the packages that contain a kernel and generate its initrd.
_KERNEL = re.compile(r"linux-image-.*|kernel(-rt)?(-core)?")

_UNITS = {"": 1.0, "k": 1e3, "M": 1e6, "G": 1e9, "Ki": 2.0**10, "Mi": 2.0**20, "Gi": 2.0**30}
#: Source: apt 2.6, `private-install.cc`.
_GROWS = re.compile(r"^After this operation, ([\d.,]+) ([kMG]?)B of additional", re.MULTILINE)

#: What a host would install. `ask_for` returns the arguments.
UPDATES = define("updates", script(__file__, "updates.sh"), 300.0)
#: The state of packages. The arguments are `NAME=VERSION`.
INSTALLED = define("installed", script(__file__, "installed.sh"), 120.0)


@dataclass(frozen=True, slots=True)
class UpdateSelection:
    """Which updates to install. `select` builds one from the command line."""

    packages: tuple[str, ...] = (ALL,)  # `all`, `security`, or names of packages
    exclude: tuple[str, ...] = ()  # packages that are not updated


@dataclass(frozen=True, slots=True)
class Update:
    """One package that gets a newer version."""

    name: str
    old: str  # "" for a new dependency; equal to `new` if an interrupted dpkg has to finish the package
    new: str
    size: int  # the download size in bytes; 0 if the package is cached
    security: bool  # the version comes from a security archive


@dataclass(frozen=True, slots=True)
class HostUpdates:
    """What a host would install for a selection."""

    system: str  # the name of the operating system, such as `Debian GNU/Linux 12 (bookworm)`
    updates: tuple[Update, ...] = ()
    #: Packages that are kept back: held or excluded ones, Kubernetes, and the container runtime.
    kept: tuple[str, ...] = ()
    reboot: bool | None = None  # the host already needs a reboot; None if unknown
    reboots: tuple[str, ...] = ()  # the updates after which the host needs a reboot
    release: str = ""  # a newer OS release, if the host is locked to an older one
    #: The updates that restart the container runtime, the kubelet or the network.
    restarts: tuple[str, ...] = ()


def select(packages: str, exclude: str = "") -> UpdateSelection:
    """Parse the values of `--packages` and `--exclude`, which are comma-separated lists."""
    wanted = _names("--packages", packages)
    if not wanted:
        raise BadUsage("--packages is empty", remedy="use `all`, `security`, or names such as `openssl,curl`")
    if len(wanted) > 1 and {ALL, SECURITY} & set(wanted):
        raise BadUsage(
            f'invalid --packages "{packages}": `all` and `security` cannot be combined with other values',
            remedy="use `all`, `security`, or a list of package names",
        )
    return UpdateSelection(wanted, _names("--exclude", exclude))


def _names(flag: str, text: str) -> tuple[str, ...]:
    names = tuple(dict.fromkeys(name for part in text.split(",") if (name := part.strip())))
    for name in names:
        if not _NAME.fullmatch(name):
            raise BadUsage(f'invalid {flag} "{name}": not a package name', remedy="use names such as `openssl,curl`")
    return names


def ask_for(selection: UpdateSelection) -> tuple[str, ...]:
    """Return the arguments of `UPDATES` for a selection."""
    named = () if selection.packages in {(ALL,), (SECURITY,)} else selection.packages
    how = "names" if named else selection.packages[0]
    return (how, " ".join(selection.exclude), " ".join(STAYS), *named)


def needs_reboot(names: Iterable[str]) -> tuple[str, ...]:
    """Return the packages whose update only takes effect after a reboot."""
    return tuple(name for name in names if _REBOOTS.fullmatch(name))


def parse_updates(node: str, answer: str) -> HostUpdates:
    """Parse the answer of `UPDATES`. Raise an error if the host cannot install the updates."""
    parts = sections(answer)
    system = parts.text("system")
    if not system:
        raise FactUnreadable(f"{node} did not report its operating system", remedy=f"check /etc/os-release on {node}")
    if not parts["system"][0].words:
        raise Refused(
            f"{node} runs {system}, which has neither apt nor dnf",
            remedy=f"exclude it with --skip-node {node}, and update it with its own tools",
        )
    family = parts["system"][0].words[0]
    if "failed" in parts:
        why = " ".join(parts.text("failed").split()) or "no reason was given"
        remedy = f"run `{'apt-get update' if family == 'apt' else 'dnf makecache'}` on {node}"
        raise CommandFailed(f"{node}: cannot refresh the package lists: {why}", remedy=remedy)
    if "unmarked" in parts:
        raise Refused(
            f"{node}: none of its repositories marks security updates",
            remedy="install all updates instead",
            with_flags=("--packages all",),
        )
    updates, kept = (_parse_apt if family == "apt" else _parse_dnf)(node, parts)
    _check_space(node, parts, updates)
    asking, restarting = parts.text("reboots").split(), parts.text("restarts").split()
    names = [update.name for update in updates]
    return HostUpdates(
        system,
        updates,
        kept,
        release=parts.text("release"),
        reboot=parse_reboot(answer).required,
        reboots=tuple(name for name in names if name in asking or needs_reboot([name])),
        restarts=tuple(name for name in names if name in restarting or name in _SERVICES | _NETWORK),
    )


def _check_known(node: str, absent: list[str]) -> None:
    if absent:
        raise BadUsage(
            f"{node}: unknown package {', '.join(absent)}", remedy="check the names in --packages and --exclude"
        )


def _check_space(node: str, parts: Sections, updates: Iterable[Update]) -> None:
    """Refuse updates that do not fit. `df` prints one line each for the package cache, /usr and /boot."""
    download = sum(update.size for update in updates)
    # A new kernel and its initrd are installed next to the old ones.
    has_kernel = any(_KERNEL.fullmatch(update.name) for update in updates)
    kernel = int(parts.text("kernel") or 0) * 1024 if has_kernel else 0
    grows = _GROWS.search(parts.text("download"))
    growth = int(float(grows[1].replace(",", "")) * _UNITS[grows[2]]) if grows else 0
    disks = [line.split() for line in parts.text("free").splitlines()[1:]]
    needed = dict.fromkeys((mount for *_, mount in disks), 0)
    for (*_, mount), more in zip(disks, (download, growth, kernel), strict=True):
        needed[mount] += more
    for *_, available, _, mount in disks:
        if needed[mount] > (free := int(available) * 1024):
            raise Refused(
                f"{node}: the updates need {size(needed[mount])} in {mount}, which has {size(free)} free",
                remedy="remove old kernels with `apt-get autoremove --purge` or `dnf remove --oldinstallonly`"
                if mount == "/boot"
                else f"free up space on {node}, for example with `apt-get clean` or `dnf clean packages`",
            )


class UpdateFacts(StepFacts, frozen=True, kw_only=True):
    """How far some updates are installed on a host."""

    missing: list[str] = []  # the packages that do not have their version yet, or are half installed
    held: list[str] = []
    auto: list[str] = []  # marked as automatically installed
    services: list[str] = []  # the services that use old files
    versions: list[str] = []  # `NAME=VERSION` of the installed packages
    trace: str = "absent"  # the `JobStatus.state` of the step's command
    fetched: bool = False  # that command succeeded


def parse_installed_updates(answer: str, updates: Sequence[str]) -> UpdateFacts:
    """Parse the answer of `INSTALLED` for updates such as `curl=8.1`.

    New packages count as installed automatically, because they are only dependencies. dnf tracks that by itself.
    """
    parts = sections(answer)
    names = [update.partition("=")[0] for update in updates]
    packages = parse_installed(parts.text("packages"))
    reached = parts.text("reached").split()
    automatic = {*parts.text("auto").split(), *(set(names) - set(packages))} if "auto" in parts else set()
    return UpdateFacts(
        missing=[name for name in names if name not in reached or not packages[name].whole],
        held=[name for name in names if name in packages and packages[name].held],
        auto=[name for name in names if name in automatic],
        services=parts.text("services").split(),
        versions=[f"{name}={packages[name].revision}" for name in names if name in packages],
    )


def no_longer_offered(output: str) -> list[str]:
    """Return the updates that a repository has replaced, from the output of apt or dnf."""
    waiting = set(re.findall(r"^Package (\S+) available, but not installed", output, re.MULTILINE))
    gone = [
        f"{name}={version}"
        for version, name in re.findall(r"^E: Version '(.+)' for '(.+)' was not", output, re.MULTILINE)
    ]
    return gone + [
        name for name in _NO_MATCH.findall(output) if not any(name.startswith(f"{known}-") for known in waiting)
    ]


def explain(output: str) -> str:
    """Return the errors in the output of apt, dpkg or dnf as one line, after the output of a failed package.

    Without errors, return the last line.
    """
    lines = [line.strip() for line in output.splitlines() if line.strip()]
    errors = [
        line for line in lines if line.startswith(("E: ", "dpkg: error", "Error", "Problem", "Transaction failed"))
    ]
    said = [line.strip() for text in _FAILED.findall(output) for line in text.splitlines() if line.strip()]
    return "; ".join([*said[-_SAID:], *errors] or lines[-1:]) or "the command failed without any output"


# ---- apt ------------------------------------------------------------------------------------------------------------

# Source of the format: apt-get 2.6 on Debian 12, seen. `RelStr` in apt's `pkgcache.cc` makes `LABEL:VERSION/SUITE`.
_INSTALLS = re.compile(r"^Inst (\S+) (?:\[(\S+)\] )?\((\S+) (.*?) ?\[(\w+)\]\)", re.MULTILINE)
#: Without `Inst`, the package was unpacked before, and dpkg was interrupted.
_CONFIGURES = re.compile(r"^Conf (\S+) \((\S+) ", re.MULTILINE)
_FILE = re.compile(r"^'[^']*' ([^_ ]+)_[^_ ]+_(\w+)\.deb (\d+)", re.MULTILINE)
#: Source: apt since 2.7 lists Ubuntu's phased updates separately.
_KEPT = re.compile(
    r"^The following (?:packages have been kept back|upgrades have been deferred due to phasing):\n((?: .*\n?)*)",
    re.MULTILINE,
)
#: The output of a maintainer script that failed.
_FAILED = re.compile(r"^Setting up [^\n]*\n((?:(?!Setting up |dpkg: )[^\n]*\n)*)dpkg: error processing", re.MULTILINE)
#: How many lines of that output are shown.
_SAID = 4
_SECURITY = re.compile(r"(^|, )Debian-Security:|-security(,|$)")


def _parse_apt(node: str, parts: Sections) -> tuple[tuple[Update, ...], tuple[str, ...]]:
    _check_known(node, parts.text("absent").split())
    simulated = parts["simulated"][0]
    if simulated.words != ("0",):
        why = simulated.text.rpartition("unmet dependencies:")[2]
        raise Refused(
            f"{node}: apt cannot install the updates: {' '.join(why.split())}",
            remedy=f"run `apt-get -s upgrade` on {node} to see why, or change --packages or --exclude",
        )
    sizes = {(name, arch): int(size) for name, arch, size in _FILE.findall(parts.text("download"))}
    updates = tuple(
        Update(name, old, new, sizes.get((name.partition(":")[0], arch), 0), bool(_SECURITY.search(archives)))
        for name, old, new, archives, arch in _INSTALLS.findall(simulated.text)
    )
    begun = tuple(
        Update(name, version, version, 0, security=False)
        for name, version in _CONFIGURES.findall(simulated.text)
        if not any(name == update.name for update in updates)
    )
    return updates + begun, tuple(name for kept in _KEPT.findall(simulated.text) for name in kept.split())


# ---- dnf ------------------------------------------------------------------------------------------------------------

# Source of the format: dnf 4.14 and 5.4, seen. In dnf 4, a long name has a line of its own. dnf 5 prints an epoch
# of 0, and the sizes of installed packages; for the download it prints only the total.
_TABLE = re.compile(r"^(Installing|Upgrading)[\w ]*:\n((?: .*\n)*)", re.MULTILINE)
_ROW = re.compile(r"^ (\S+)\s+(\w+)\s+(?:0:)?(\S+)\s+\S+\s+([\d.]+) *([kKMG]?i?)B?$", re.MULTILINE)
_DOWNLOAD = re.compile(r"Need to download ([\d.]+) ([KMG]i|)B")
_NO_MATCH = re.compile(r"^No match for argument: (\S+)$", re.MULTILINE)
_ERROR = re.compile(
    r"^(?:Error:(?! *No packages marked)|Failed to resolve the transaction:\n)(.*(?:\n .*)*)", re.MULTILINE
)


def _parse_dnf(node: str, parts: Sections) -> tuple[tuple[Update, ...], tuple[str, ...]]:
    said = parts["simulated"][0].text + "\n"
    _check_known(node, [n for n in _NO_MATCH.findall(said) if f"Package {n} available, but not installed" not in said])
    if failed := _ERROR.search(said):
        raise Refused(
            f"{node}: dnf cannot install the updates: {' '.join(failed[1].split())}",
            remedy=f"run `dnf upgrade --assumeno` on {node} to see why, or change --packages or --exclude",
        )
    installed = dict(line.split() for line in parts.text("installed").splitlines())
    secure = set(parts.text("security").split())
    rows = [(what, *row) for what, table in _TABLE.findall(said) for row in _ROW.findall(table)]
    sizes = [float(number) * _UNITS[unit] for *_, number, unit in rows]
    if download := _DOWNLOAD.search(said):
        sizes = [float(download[1]) * _UNITS[download[2]] * (each + 1) / (sum(sizes) + len(sizes)) for each in sizes]
    updates = tuple(
        Update(
            name,
            installed.get(name, "") if what == "Upgrading" else "",
            version,
            int(size_bytes),
            f"{name}-{version}.{arch}" in secure,
        )
        for (what, name, arch, version, *_), size_bytes in zip(rows, sizes, strict=True)
    )
    taken = {update.name for update in updates}
    return updates, tuple(sorted(set(parts.text("newer").split()) - taken))
