"""The host on which tests run the real scripts, unchanged: a directory that is `/` in its own namespaces.

It has the standard tools of this machine, and only the files, programs and processes that a test gives it. Scripts can
neither change this machine nor reach a network. Without root, it needs unprivileged user namespaces.
"""

import os
import shutil
import subprocess
import tarfile
from functools import cache
from pathlib import Path

from lab import versions
from lab.programs import kubectl as kubectl_binary
from orchestrator.cluster.facts.host_manifests import script_environment
from orchestrator.shell import command_line, invocation
from orchestrator.transport.commands import with_environment, with_timeout
from orchestrator.transport.local import LocalTransport
from tests.fakes import scripts
from tests.fakes.hosts import machine

#: What every host has. A script that needs more fails here, as it might on a user's host.
STANDARD_TOOLS = (
    "awk", "base64", "basename", "bash", "cat", "chmod", "chown", "cmp", "comm", "cp", "curl", "cut", "date", "dd",
    "df", "diff", "dirname", "du", "env", "false", "find", "flock", "getconf", "getent", "grep", "gzip", "head", "id",
    "install", "ln", "ls", "mkdir", "mkfifo", "mktemp", "mountpoint", "mv", "nice", "nohup", "od", "openssl", "paste",
    "printf", "readlink", "realpath", "rm", "rmdir", "sed", "seq", "setsid", "sh", "sha256sum", "sleep", "sort", "stat",
    "sync", "tac", "tail", "tar", "tee", "test", "timeout", "touch", "tr", "true", "uname", "uniq", "wc", "xargs",
)  # fmt: skip
#: Where the host sees this machine's `/usr`.
MACHINE = "/.machine/usr"
_LIBRARIES = ("*-linux-*", "*.so*", "locale", "ssl")
_DIRECTORIES = (
    "etc/systemd/system", "var/lib/orchestrator", "var/tmp", "run", "tmp", "root", "dev", "proc/net", "usr/bin",
    "usr/lib", "usr/share", "usr/local/bin", ".machine/usr", ".machine/proc",
)  # fmt: skip
_LINKS = {
    "bin": "usr/bin", "sbin": "usr/bin", "usr/sbin": "bin", "lib": "usr/lib", "lib64": f"{MACHINE}/lib64",
    "proc/self": "/.machine/proc/self",
}  # fmt: skip
#: $1 the root, $2 where /proc goes, $3 other directories to share, $4 … the command
_ENTER = """
set -e; root=$1 proc=$2 shared=$3; shift 3
mount --bind "$root" "$root"
mount --rbind -o ro /usr "$root/.machine/usr"
mount --rbind /dev "$root/dev"
mount --rbind /proc "$root$proc"
for directory in $shared; do mount --bind "$directory" "$root$directory"; done
PATH=$PATH:/usr/sbin exec chroot "$root" "$@"
"""
#: The kernel's process IDs end here. Those of fake processes are higher.
PID_MAX = 4_194_304
#: `kill` is a builtin, so the host's shell has to hide it to signal fake processes.
_SH = """#!/bin/sh
[ "$1" = -c ] || exec /bin/sh "$@"
script=$2; shift 2
exec /bin/sh -c "kill() { /usr/bin/kill \\"\\$@\\"; }; $script" "$@"
"""
_KILL = f"""#!/bin/sh
PATH={MACHINE}/bin signal=-TERM
case $1 in -*) signal=$1; shift ;; esac
for process; do
  [ "$process" -gt {PID_MAX} ] || {{ kill "$signal" "$process" || exit; continue; }}
  echo "kill $signal $(basename "$(readlink "/proc/$process/exe")")" >> /calls
  [ -e "/proc/$process/stubborn" ] && [ "$signal" != -KILL ] || rm -r "/proc/$process" || exit
done
"""
#: How a fake program simulates a timeout: timeout(1) leads the process group, and takes this signal for its own timer.
TOO_LONG = "kill -ALRM $(cut -d ' ' -f 5 /proc/self/stat); sleep 20"
#: A fake kubectl passes these commands to the real one. They only work on files.
_OFFLINE_KUBECTL = '"patch --local" | "config "* | "create --dry-run=client"'
#: Commands that change something, or flush it to disk.
CHANGING = ("mv", "cp", "rm", "mkdir", "rmdir", "chmod", "chown", "sync", "awk")


class ShellHost:
    """A host in the directory `root`.

    Args:
        programs: Fake programs that only record their arguments.
        like: Another host, of which this one starts as a copy.

    Attributes:
        environment: Variables of every command.
        shares_network: Whether it uses this machine's network, for servers on loopback.
        shares_processes: Whether its `/proc` is the real one, instead of showing the processes from `start`.
        shared_directories: Directories of this machine that it has at the same paths.
    """

    shares_network = False
    shares_processes = False
    shared_directories = ()

    def __init__(self, root, *programs, like=None):
        self.root = root
        self.environment = {"PATH": "/usr/local/bin:/usr/bin", "HOME": "/root"}
        self._last_process = PID_MAX
        if like:
            shutil.copytree(like.root, root, symlinks=True)
            self.shared_directories = like.shared_directories
        else:
            self._install()
        for name in programs:
            self.program(name)

    def _install(self):
        for directory in _DIRECTORIES:
            (self.root / directory).mkdir(parents=True, exist_ok=True)
        for link, target in _LINKS.items():
            (self.root / link).symlink_to(target)
        self.add_tools(*STANDARD_TOOLS)
        self.add_directories("lib", *_LIBRARIES)
        self.write("/etc/passwd", "root:x:0:0::/root:/bin/sh\n")
        self.write("/etc/group", "root:x:0:\n")
        self.write("/calls")
        self.write("/usr/local/bin/sh", _SH, 0o755)
        self.write("/usr/bin/kill", _KILL, 0o755)

    # ---- files and programs -----------------------------------------------------------------------------------------

    def path(self, path):
        """Return where a file of the host is on this machine."""
        return self.root / str(path).lstrip("/")

    def write(self, path, text="", mode=0o644):
        """Create or replace a file, and return where it is on this machine."""
        file = self.path(path)
        assert file.parent.resolve().is_relative_to(self.root.resolve()), "a link leads out of the host"
        file.parent.mkdir(parents=True, exist_ok=True)
        file.unlink(missing_ok=True)
        file.write_bytes(text if isinstance(text, bytes) else text.encode())
        file.chmod(mode)
        return file

    def read(self, path):
        return self.path(path).read_text()

    def tree(self):
        """Return every path in /etc and /var, with the contents of the files."""
        paths = sorted(path for top in ("etc", "var") for path in (self.root / top).rglob("*"))
        return {str(path.relative_to(self.root)): path.read_text() if path.is_file() else None for path in paths}

    def pack(self, archive, members):
        """Write a tar archive on the host. `members` maps each name in it to a file or directory of this machine.

        On the host, the user who runs the tests is root, and no other owner exists.
        """

        def owned_by_root(entry):
            entry.uid = entry.gid = 0
            entry.uname = entry.gname = "root"
            return entry

        with tarfile.open(self.path(archive), "w") as tar:
            for name, file in members.items():
                tar.add(file, name, filter=owned_by_root)

    def add_tools(self, *names):
        """Give the host these programs of this machine."""
        for name in names:
            link = self.path(f"/usr/bin/{name}")
            link.unlink(missing_ok=True)
            link.symlink_to(real(name))

    def add_directories(self, parent, *patterns):
        """Give the host these entries of this machine's `/usr/PARENT`."""
        for name in _matching(parent, patterns):
            self.path(f"/usr/{parent}/{name}").symlink_to(f"{MACHINE}/{parent}/{name}")

    def program(self, name, code=""):
        """Install a fake program, which records its arguments and then runs `code`. `name` may be a path."""
        path = Path("/usr/bin", name)
        prelude = ""
        if path.name == "kubectl":
            kubectl = kubectl_binary(versions.API_TIER)
            self.shared_directories = tuple({*self.shared_directories, kubectl.parent})
            prelude = f'case "$1 $2" in {_OFFLINE_KUBECTL}) exec {kubectl} "$@" ;; esac\n'
        return self.write(
            path, f"#!/bin/sh\n{prelude}printf '%s\\n' \"{path.name}${{1+ $*}}\" >> /calls\n{code}\n", 0o755
        )

    def calls(self, *programs):
        """Return the calls of these fake programs, or of all, in order."""
        return [line for line in self.read("/calls").splitlines() if not programs or line.split(" ")[0] in programs]

    # ---- processes --------------------------------------------------------------------------------------------------

    def start(self, program, *argv, cgroup="0::/system.slice/etcd.service", environ=(), stubborn=False):
        """Add a process to `/proc`, and return its ID. A stubborn one ignores SIGTERM. `program` may be a path."""
        self._last_process += 1
        place, binary = f"/proc/{self._last_process}", Path("/usr/local/bin", program)
        self.write(f"{place}/cgroup", f"{cgroup}\n")
        self.write(f"{place}/cmdline", "".join(f"{word}\0" for word in (binary.name, *argv)))
        self.write(f"{place}/environ", "".join(f"{name}={value}\0" for name, value in dict(environ).items()))
        self.path(f"{place}/exe").symlink_to(binary)
        self.path(f"{place}/root").symlink_to("/")
        if stubborn:
            self.write(f"{place}/stubborn")
        return self._last_process

    def start_static_pod(self, name, *argv, **how):
        """Like `start`, for the process of one of kubeadm's static pods."""
        return self.start(name, *argv, cgroup=f"0::/kubepods/burstable/pod{'0' * 32}/1", **how)

    def listen(self, *ports, process=None):
        """Show exactly these TCP ports as listening. Their sockets can belong to a process."""
        lines = (f"   0: 00000000:{port:04X} 00000000:0000 0A 0:0 00:0 0 0 0 {port} 1\n" for port in ports)
        self.write("/proc/net/tcp", "".join(lines))
        for port in ports if process else ():
            self.path(f"/proc/{process}/fd").mkdir(exist_ok=True)
            self.path(f"/proc/{process}/fd/{port}").symlink_to(f"socket:[{port}]")

    # ---- faults -----------------------------------------------------------------------------------------------------

    def fail(self, tool, pattern):
        """Make a standard tool fail if its arguments match a shell pattern."""
        self.program(tool, f'case "$*" in {pattern}) echo "{tool}: no" >&2; exit 1;; esac; exec {real(tool)} "$@"')

    def kill_at(self, call):
        """Kill the script at that call of a command in `CHANGING`, before the call takes effect."""
        self.write("/run/count", "0\n")
        count = f'read -r n < /run/count; n=$((n + 1)); echo $n > /run/count; [ "$n" != {call} ] || kill -9 $PPID'
        for tool in CHANGING:
            self.write(f"/usr/bin/{tool}", f'#!/bin/sh\n{count}\nexec {real(tool)} "$@"\n', 0o755)

    def heal(self):
        """Undo `kill_at`, and return the number of calls since then."""
        self.add_tools(*CHANGING)
        return int(self.read("/run/count"))

    # ---- commands ---------------------------------------------------------------------------------------------------

    def enter(self, argv):
        """Return the command line that runs `argv` on the host."""
        for directory in self.shared_directories:
            self.path(directory).mkdir(parents=True, exist_ok=True)
        namespaces = ["--mount"] if self.shares_network else ["--mount", "--net"]
        if os.geteuid() != 0:
            namespaces.append("--map-root-user")
        proc = "/proc" if self.shares_processes else "/.machine/proc"
        where = [str(self.root), proc, " ".join(map(str, self.shared_directories))]
        variables = [f"{name}={value}" for name, value in self.environment.items()]
        return ["unshare", *namespaces, "sh", "-c", _ENTER, "sh", *where, "/usr/bin/env", "-i", *variables, *argv]

    def execute(self, argv, *, stdin=b"", before=""):
        """Run a command line after the shell code `before`. Its output is bytes."""
        argv = with_timeout(with_environment(argv, self.manifest_values(argv)), timeout_s=120.0)
        if before:
            argv = ["/bin/sh", "-c", f'set -e\n{before}\nexec "$@"', "sh", *argv]
        return subprocess.run(self.enter(argv), input=stdin, capture_output=True, timeout=150, check=False)

    def run(self, script, *words, stdin="", before=""):
        """Run a script with positional arguments. Its output is text."""
        argv = command_line(script, [str(word) for word in words])
        done = self.execute(argv, stdin=stdin.encode(errors="surrogateescape"), before=before)
        done.stdout, done.stderr = (each.decode(errors="surrogateescape") for each in (done.stdout, done.stderr))
        return done

    def do(self, script, *words, **how):
        """Run a script that must succeed, and return what it prints."""
        done = self.run(script, *words, **how)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def invoke(self, path, /, *, stdin="", **values):
        """Run the script at a path under `orchestrator` with named parameters. Its output is text."""
        return self.run('exec "$@"', *invocation(scripts.whole(path), **values), stdin=stdin)

    def ask(self, _node, query, *words):
        """Answer a query, like a `ClusterReader`."""
        return self.do(query.script, *words)

    def machine(self, name="cp-1"):
        """Return the host as the program reaches it."""
        reached = machine(_Transport(self), name=name)
        reached.environment = lambda _, argv: self.manifest_values(argv)
        return reached

    def manifest_values(self, argv):
        """Return the variables with which the program passes values from the host's manifests to a command."""
        return script_environment(argv, lambda query, *words: ShellHost.run(self, query.script, *words).stdout)


class _Transport(LocalTransport):
    user = "root"

    def __init__(self, host):
        super().__init__()
        self._host = host

    def execute(self, argv, **how):
        return super().execute(self._host.enter(argv), **how)


@cache
def real(tool):
    """Return the path at which a host sees a program of this machine."""
    found = shutil.which(tool, path="/usr/bin:/usr/sbin")
    assert found, f"this machine has no {tool} in /usr/bin or /usr/sbin"
    return f"/.machine{Path(found).resolve()}"


@cache
def _matching(parent, patterns):
    return {path.name for pattern in patterns for path in Path("/usr", parent).glob(pattern)}
