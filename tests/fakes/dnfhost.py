"""Hosts with dnf and rpm from Debian's packages, each in its own file system."""

import os
import subprocess
import threading

from lab import cache, host, rootfs, rpms
from lab.processes import run
from orchestrator.shell import command_line
from orchestrator.transport.commands import with_timeout

WITH_DNF_5 = "dnf5,rpm,createrepo-c,gpg,procps,curl"
#: $1 the system, $2 a directory for what differs from it, $3 … the command
WITHIN = """
system=$1 place=$2; shift 2
mkdir -p "$place/upper" "$place/work" "$place/root" || exit 99
mount -t overlay overlay -o "lowerdir=$system,upperdir=$place/upper,workdir=$place/work" "$place/root" || exit 99
for part in proc dev sys; do mount --rbind "/$part" "$place/root/$part" || exit 99; done
mount -t tmpfs tmpfs "$place/root/run" || exit 99
# Process IDs start over as after a boot, which also removes these files.
rm -f "$place"/root/var/lib/dnf/*_lock.pid "$place"/root/var/cache/dnf/*_lock.pid "$place"/root/var/log/log_lock.pid
chroot "$place/root" "$@" || exit  # not as PID 1, whose exit would kill everything that the command leaves running
"""
RELEASE = 'ID="rocky"\nID_LIKE="rhel centos fedora"\nPRETTY_NAME="Rocky Linux 9.6 (Blue Onyx)"\n'
SPEC = """\
Name: {name}
Version: {version}
Release: 1
Summary: {name}
License: MIT
BuildArch: noarch
Provides: /bin/sh
{requires}
%description
{name}
%install
mkdir -p %{{buildroot}}/etc/lab
echo {version} > %{{buildroot}}/etc/lab/{file}.conf
%post
{script}
%files
%config(noreplace) /etc/lab/{file}.conf
"""
ADVISORY = """\
<updates><update from="lab" status="final" type="security" version="1"><id>LAB-1</id><title>LAB-1</title>
<severity>Important</severity><issued date="2026-01-01 00:00:00"/><pkglist><collection><name>lab</name>
<package name="{name}" version="{version}" release="1" epoch="0" arch="noarch"><filename>x.rpm</filename></package>
</collection></pkglist></update></updates>
"""


def _testing(out):
    """Debian's next release, the first with dnf 5."""
    argv = ["debootstrap", "--variant=minbase", f"--include={WITH_DNF_5}", "forky", str(out / "root")]
    run([*argv, host.debian_mirror(), "sid"], env={**os.environ, **host.apt_proxy()})


def _system(major):
    """The directories of a system with that dnf, as overlayfs takes them."""
    host.ensure_tools()
    if major == 4:
        return f"{rpms.tools() / 'upper'}:{rootfs.root() / 'root'}"
    return str(cache.artifact("dnf5", [WITH_DNF_5], _testing) / "root")


class DnfHost:
    """A host with dnf 4 or 5 and the packages that a test gives it. It can start as a copy of another."""

    def __init__(self, place, like=None, major=4):
        place.mkdir(parents=True)
        self.place, self.upper, self.major = place, place / "upper", like.major if like else major
        self._mounted = threading.Lock()  # a second mount of the same overlay may be read-only
        if like:
            run(["cp", "-a", str(like.upper), str(self.upper)])
            return
        for path, text in {
            "etc/os-release": RELEASE,
            "etc/dnf/vars/releasever": "9\n",
            "etc/yum.repos.d/lab.repo": "[lab]\nname=lab\nbaseurl=file:///srv/lab\ngpgcheck=0\n",
            # Debian has this plugin in one package with the others.
            "etc/dnf/plugins/local.conf": "[main]\nenabled=0\n",
            "etc/dnf/libdnf5-plugins/local.conf": "[main]\nname=local\nenabled=0\n",
        }.items():
            self.write(path, text)
        if major == 5:
            self.do("ln -s dnf5 /usr/bin/dnf")

    def write(self, path, text):
        (self.upper / path).parent.mkdir(parents=True, exist_ok=True)
        (self.upper / path).write_text(text)

    def run(self, script, *words, before=""):
        """Run a script, and return the result."""
        argv = with_timeout(command_line(script, words), timeout_s=60.0)
        within = ["unshare", "--mount-proc", "--pid", "--fork", "--kill-child", "sh", "-c", WITHIN, "sh"]
        with self._mounted:
            return subprocess.run(
                [*within, _system(self.major), self.place, *argv], capture_output=True, check=False, text=True
            )

    def do(self, line):
        """Run a command on the host, as an administrator would."""
        done = self.run(line)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def offer(self, version, packages, fixes="", script=":"):
        """Offer a version of packages: name -> what each requires. It can be marked as a security fix.

        `script` runs after the installation of each.
        """
        for name, requires in packages.items():
            file = f"{name}-{version}" if name == "kernel" else name  # several kernels are installed at once
            needs = f"Requires: {requires}" if requires else ""
            spec = SPEC.format(name=name, version=version, file=file, requires=needs, script=script)
            self.write(f"srv/{name}-{version}.spec", spec)
        build = 'for spec in /srv/*.spec; do rpmbuild -bb --define "_rpmdir /srv/lab" "$spec"; done; rm /srv/*.spec'
        self.do(f"{build}; createrepo_c /srv/lab")
        if fixes:
            self.write("srv/updateinfo.xml", ADVISORY.format(name=fixes, version=version))
            self.do("modifyrepo_c /srv/updateinfo.xml /srv/lab/repodata")
