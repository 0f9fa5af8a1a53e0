"""Go programs, built from their published modules, whose versions and checksums are pinned under `lab/locks`.

`python -m lab.gobuild relock [NAME]` regenerates the pins of all programs, or of one.
"""

from __future__ import annotations

import json
import os
import platform
import re
import shutil
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from lab import cache, forbidden, progress, readymade, versions
from lab.errors import LabError
from lab.processes import attempt, run, usable_cores

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

LOCKS = Path(__file__).parent / "locks"
_LOCKED = ("go.mod", "go.sum", "tools.go")
_KUBERNETES = "k8s.io/kubernetes"
CONTROL_PLANE = ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl")
NODE = ("kubeadm", "kubelet", "kube-proxy")
#: Only Go's own library is optimized, which halves the time of a build. The linker leaves out what a debugger needs
#: (-w), so the compiler need not write it. Source: `go help build`: the last pattern that matches a package counts.
_COMPILER = ("-gcflags=all=-dwarf=false -N -l", "-gcflags=std=-dwarf=false")
_CONTROLLER_TYPES = "k8s.io/kube-controller-manager"
#: Kubernetes version -> its staging modules that not every module proxy serves, and the versions to use instead.
#: The two from 1.27 contain only configuration types.
_SUBSTITUTES = {
    "1.26.15": {"k8s.io/controller-manager": "v0.26.8", "k8s.io/kube-proxy": "v0.27.16", _CONTROLLER_TYPES: "v0.27.16"},
}


@dataclass(frozen=True, slots=True)
class Program:
    """Commands that are built together.

    Attributes:
        name: The directory name under `lab/locks`, without the version.
        version: Without a leading v.
        commands: Import path of the package -> file name of the binary.
        modules: The modules that the packages are in.
        link: Values that the linker sets: variable -> value.
        source: Our own main package, built instead of the only command's.
        tags: Build tags.
        without: Packages that the only command, the `main.go` of its module, is built without.
    """

    name: str
    version: str
    commands: Mapping[str, str]
    modules: tuple[str, ...]
    link: Mapping[str, str]
    source: Path | None = None
    tags: tuple[str, ...] = ()
    without: tuple[str, ...] = ()

    @property
    def locked(self) -> Path:
        """The directory with its pins."""
        return LOCKS / f"{self.name}-{self.version}"


def control_plane(version: str) -> Path:
    """Return a directory with kube-apiserver, kube-controller-manager, kube-scheduler and kubectl."""
    return _built(_kubernetes(version, *CONTROL_PLANE))


def node(version: str) -> Path:
    """Return a directory with kubeadm, kubelet and kube-proxy."""
    return _built(_kubernetes(version, *NODE))


def etcd(version: str) -> Path:
    """Return a directory with etcd, etcdctl and etcdutl. The oldest version is prebuilt, and has no etcdutl."""
    if version == versions.READY_MADE_ETCD:
        # Source: conda-forge/etcd-feedstock, conda-forge.yml: builds for Apple silicon began after this version.
        return readymade.programs("etcd-ready-made", f"etcd >={version}")
    return _built(_etcd(version))


def coredns(version: str) -> Path:
    """Return a directory with coredns."""
    return _built(_coredns(version))


def volumes() -> Path:
    """Return a directory with volumes, a CSI driver, built with the modules of Kubernetes."""
    source = Path(__file__).parent / "files/volumes.go"
    return _built(Program("kubernetes", versions.CSI_DRIVER, {"volumes": "volumes"}, (), {}, source))


def pause() -> Path:
    """Return a directory with pause, the pod sandbox binary, built from our own source."""
    # It needs no module; kind has the fewest pins.
    source = Path(__file__).parent / "files/pause.go"
    return _built(Program("kind", versions.KIND, {"pause": "pause"}, (), {}, source))


def kind() -> Path:
    """Return a directory with kind."""
    return _built(_kind())


def crictl() -> Path:
    """Return a directory with crictl."""
    return _built(_crictl())


def versitygw() -> Path:
    """Return a directory with versitygw, a server of S3's protocol over a directory."""
    return _built(_versitygw())


def kube_router() -> Path:
    """Return a directory with kube-router, whose firewall controller enforces NetworkPolicies."""
    return _built(_kube_router())


def flannel() -> tuple[Path, Path]:
    """Return flanneld, and Flannel's CNI plugin."""
    return _built(_flanneld()) / "flanneld", _built(_flannel_plugin()) / "flannel"


def module_files(module: str, version: str) -> Path:
    """Return the read-only directory of a module's files. Fetch them if need be, and check their pinned checksum.

    Args:
        module: Path of a module that one of the programs is in, such as `sigs.k8s.io/kind`.
        version: Without a leading v.
    """
    program = next((each for each in programs() if each.version == version and module in each.modules), None)
    if program is None:
        raise LabError(f"the lab has no pins for {module} v{version}", remedy="add a program to lab/gobuild.py")
    return _download(program, module)


def _download(program: Program, module: str) -> Path:
    answer = json.loads(run([_go(program), "mod", "download", "-json", module], env=_environment(), cwd=program.locked))
    return Path(answer["Dir"])


def programs() -> tuple[Program, ...]:
    """All that the lab builds."""
    releases = versions.KUBERNETES.values()
    return (
        *(_kubernetes(release.version, *CONTROL_PLANE, *NODE) for release in releases if not release.ready_made),
        *(_etcd(version) for version in sorted({release.etcd for release in releases} - {versions.READY_MADE_ETCD})),
        *(_coredns(version) for version in sorted({release.coredns for release in releases})),
        _kind(),
        _crictl(),
        _versitygw(),
        _kube_router(),
        _flanneld(),
        _flannel_plugin(),
    )


def _kubernetes(version: str, *names: str) -> Program:
    commands = {f"{_KUBERNETES}/cmd/{name}": name for name in names}
    major, minor = version.split(".")[:2]
    # Source: k8s.io/component-base and k8s.io/client-go, `version/base.go`: what a release build sets.
    link = {"gitVersion": f"v{version}", "gitMajor": major, "gitMinor": minor}
    component = {**link, "gitTreeState": "clean", "gitCommit": "lab", "buildDate": "2026-01-01T00:00:00Z"}
    variables = {f"k8s.io/component-base/version.{name}": value for name, value in component.items()}
    variables |= {f"k8s.io/client-go/pkg/version.{name}": value for name, value in link.items()}
    # The tag leaves out the in-tree cloud providers and their large SDKs, which 1.31 removed.
    tags = ("providerless",) if versions.before(version, 31) else ()
    return Program("kubernetes", version, commands, (_KUBERNETES,), variables, tags=tags)


def _etcd(version: str) -> Program:
    modules = {"go.etcd.io/etcd/server/v3": "etcd"}
    modules |= {f"go.etcd.io/etcd/{name}/v3": name for name in ("etcdctl", "etcdutl")}
    return Program("etcd", version, modules, tuple(modules), {})


def _coredns(version: str) -> Program:
    module = "github.com/coredns/coredns"
    return Program("coredns", version, {module: "coredns"}, (module,), {}, Path(__file__).parent / "files/coredns.go")


def _kind() -> Program:
    module = "sigs.k8s.io/kind"
    return Program("kind", versions.KIND, {module: "kind"}, (module,), {})


def _crictl() -> Program:
    module = "sigs.k8s.io/cri-tools"
    link = {f"{module}/pkg/version.Version": f"v{versions.CRICTL}"}
    return Program("cri-tools", versions.CRICTL, {f"{module}/cmd/crictl": "crictl"}, (module,), link)


def _versitygw() -> Program:
    module = "github.com/versity/versitygw"
    return Program("versitygw", versions.VERSITYGW, {f"{module}/cmd/versitygw": "versitygw"}, (module,), {})


def _kube_router() -> Program:
    module = "github.com/cloudnativelabs/kube-router/v2"
    return Program("kube-router", versions.KUBE_ROUTER, {f"{module}/cmd/kube-router": "kube-router"}, (module,), {})


def _flanneld() -> Program:
    module = "github.com/flannel-io/flannel"
    # One backend needs a C compiler, and the other the SDK of a cloud.
    backends = tuple(f"{module}/pkg/backend/{name}" for name in ("udp", "tencentvpc"))
    return Program("flannel", versions.FLANNEL, {module: "flanneld"}, (module,), {}, without=backends)


def _flannel_plugin() -> Program:
    module = "github.com/containernetworking/plugins"
    return Program("cni-plugins", versions.FLANNEL_PLUGIN, {f"{module}/plugins/meta/flannel": "flannel"}, (module,), {})


def _built(program: Program) -> Path:
    """Build a program unless it is cached, and return the directory of its binaries."""
    forbidden.check("go", program.locked.name)
    if program.name == "kubernetes":
        forbidden.check("compile-kubernetes", program.locked.name)
    settings = (program.commands, program.link, platform.machine(), *program.tags)
    inputs: list[str | Path] = [repr(settings), *(program.locked / name for name in _LOCKED)]
    inputs += [program.source] if program.source else []
    return cache.artifact(f"{program.name}-{program.version}", inputs, lambda out: _build(program, out))


def _build(program: Program, out: Path) -> None:
    flags = " ".join(("-s -w", *(f"-X {name}={value}" for name, value in program.link.items())))
    argv = [
        "nice",
        _go(program),
        "build",
        "-mod=readonly",
        "-trimpath",
        "-buildvcs=false",
        f"-tags={','.join(program.tags)}",
        "-ldflags",
        flags,
        *_COMPILER,
    ]
    packages = [str(program.source)] if program.source else [*program.commands]
    with tempfile.TemporaryDirectory() as scratch:
        if _CONTROLLER_TYPES in _SUBSTITUTES.get(program.version, ()):
            argv.append(f"-modfile={_with_taint_manager_field(program, Path(scratch))}")
        if program.without:
            main_file = Path(scratch) / f"{program.name}.go"
            main_file.write_text(_reduced_main(program, _download(program, program.modules[0])))
            packages = [str(main_file)]
        run([*argv, "-o", f"{out}/", *packages], env=_environment() | _memory(), cwd=program.locked)
    for package, binary in program.commands.items():
        (out / _file_name(package)).rename(out / binary)


def _reduced_main(program: Program, module: Path) -> str:
    lines = (module / "main.go").read_text().splitlines(keepends=True)
    return "".join(line for line in lines if not any(f'"{package}"' in line for package in program.without))


def _with_taint_manager_field(program: Program, scratch: Path) -> Path:
    """Return a go.mod that uses a copy of 1.27's configuration types, with the one field that 1.26 still needs."""
    copy = shutil.copytree(_download(program, _CONTROLLER_TYPES), scratch / "types")
    run(["chmod", "-R", "u+w", str(copy)])
    types, struct = copy / "config/v1alpha1/types.go", "type NodeLifecycleControllerConfiguration struct {\n"
    types.write_text(types.read_text().replace(struct, f"{struct}\tEnableTaintManager *bool\n"))
    for name in _LOCKED:
        shutil.copy(program.locked / name, scratch)
    run([_go(program), "mod", "edit", f"-replace={_CONTROLLER_TYPES}={copy}"], env=_environment(), cwd=scratch)
    return scratch / "go.mod"


def _memory() -> dict[str, str]:
    """Let the compiler collect its garbage seldom: a quarter less work, within each process's part of the memory.

    Source: Go's package runtime, "Environment Variables".
    """
    part = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") // (2 * usable_cores())
    return {"GOGC": "400", "GOMEMLIMIT": str(part)}


def _file_name(package: str) -> str:
    """Return what `go build -o DIRECTORY/` calls a package's binary. A version at the end of its path is left out."""
    path = package.split("/")
    return path[-2] if path[-1].startswith("v") and path[-1][1:].isdigit() else path[-1]


def _environment() -> dict[str, str]:
    """Return our environment, with what would change the outcome of a build taken out."""
    own = os.environ.get("GOFLAGS", "").split()
    flags = [flag for flag in own if flag.lstrip("-").partition("=")[0] not in ("mod", "modfile")]
    settings = {"CGO_ENABLED": "0", "GOWORK": "off", "GOFLAGS": " ".join(flags), "GOTOOLCHAIN": "auto"}
    return {**os.environ, **settings}


def _go(program: Program) -> str:
    """Return a `go` that can build the program: this machine's, or else a prebuilt one.

    A Go that is too old for the program's go.mod fetches the version that this asks for, as a module.
    Source: Go Toolchains, https://go.dev/doc/toolchain: since 1.21.
    """
    own = shutil.which("go")
    if own and attempt([own, "list", "-mod=readonly", "-m"], env=_environment(), cwd=program.locked).returncode == 0:
        return own
    return str(readymade.go())


def relock(name: str = "") -> None:
    """Regenerate the pins of all programs, or of those called `name`, from their published modules."""
    chosen = [each for each in programs() if name in ("", each.name, each.locked.name)]
    if not chosen:
        known = ", ".join(sorted({each.name for each in programs()}))
        raise LabError(f"the lab builds nothing called `{name}`", remedy=f"use one of: {known}")
    for program in chosen:
        with progress.step(f"pinning the modules of {program.locked.name}"):
            _relock(program)


def _relock(program: Program) -> None:
    head = "//go:build tools\n\n// Package lab names the commands that the lab builds.\npackage lab\n"
    with tempfile.TemporaryDirectory() as scratch:
        directory = Path(scratch)
        imports = "".join(f'\t_ "{package}"\n' for package in _imported(program, directory))
        (directory / "tools.go").write_text(f"{head}\nimport (\n{imports})\n")
        (directory / "go.mod").write_text(_requirements(program, directory))
        run(["go", "mod", "tidy"], env=_environment(), cwd=directory)
        program.locked.mkdir(parents=True, exist_ok=True)
        for name in _LOCKED:
            (program.locked / name).write_bytes((directory / name).read_bytes())


def _imported(program: Program, directory: Path) -> list[str]:
    """Return the packages whose modules have to be pinned."""
    if not program.without:
        return list(program.commands)
    download = ["go", "mod", "download", "-json", f"{program.modules[0]}@v{program.version}"]
    module = Path(json.loads(run(download, env=_environment(), cwd=directory))["Dir"])
    import_block = _reduced_main(program, module).partition("import (")[2].partition("\n)")[0]
    return re.findall(r'"([^"/]+\.[^"]+)"', import_block)


def _requirements(program: Program, directory: Path) -> str:
    """Return a go.mod from which `go mod tidy` finds the rest."""
    published = [_published(module, program.version, directory) for module in program.modules]
    newest = max((each["Go"] for each in published), key=lambda text: [int(part) for part in text.split(".")])
    lines = [f"module orchestrator-lab/{program.locked.name}", f"go {newest}"]
    lines += ["require (", *(f"{module} v{program.version}" for module in program.modules), ")"]
    if program.name == "kubernetes":
        lines += staged(published[0], program.version)
    return "\n".join(lines) + "\n"


def _published(module: str, version: str, directory: Path) -> dict[str, Any]:
    """Return the go.mod of a published module, as JSON."""
    answer = run(["go", "mod", "download", "-json", f"{module}@v{version}"], env=_environment(), cwd=directory)
    gomod: str = json.loads(answer)["GoMod"]
    parsed: dict[str, Any] = json.loads(run(["go", "mod", "edit", "-json", gomod], cwd=directory))
    return parsed


def staged(published: Mapping[str, Any], version: str) -> list[str]:
    """Lines for go.mod that make a program of k8s.io/kubernetes, which is not meant to be required by others.

    Its own go.mod takes the modules under `staging/` out of its own tree, as v0.0.0, by replacements that count only
    there. They are published as v0.MINOR.PATCH. Its requirements are repeated so that nothing is newer than in a
    release, and so are its `godebug` settings, which count only in a main module too.
    """
    staging = f"v0.{version.partition('.')[2]}"
    replaced = [each for each in published.get("Replace") or () if each["New"]["Path"].startswith("./staging/")]
    local = [each["Old"]["Path"] for each in replaced]
    lines = [f"godebug {each['Key']}={each['Value']}" for each in published.get("GoDebug") or ()]
    substitutes = _SUBSTITUTES.get(version, {})
    lines += ["replace (", *(f"{path} => {path} {substitutes.get(path, staging)}" for path in local), ")", "require ("]
    for each in published.get("Require") or ():
        lines.append(f"{each['Path']} {staging if each['Path'] in local else each['Version']}")
    return [*lines, ")"]


def main(argv: Sequence[str]) -> int:
    """Run the command line, and return its exit code."""
    commands: dict[tuple[str, int], Callable[[], None]] = {
        ("relock", 1): relock,
        ("relock", 2): lambda: relock(argv[1]),
    }
    command = commands.get((argv[0] if argv else "", len(argv)))
    if command is None:
        print("usage: python -m lab.gobuild relock [NAME]", file=sys.stderr)
        return 2
    try:
        command()
    except LabError as error:
        print(f"error: {error}\nhint: {error.remedy}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
