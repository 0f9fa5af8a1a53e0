"""Where things are on a host, according to its running processes, units and manifests. Pure.

Installers such as Kubespray and minikube do not use all of kubeadm's default paths. So scripts do not hard-code them:
they include `layout.sh`, which reads the paths found here from environment variables.
"""

from __future__ import annotations

import posixpath
from dataclasses import dataclass

from orchestrator.cluster.facts.manifest import load_document, value_at
from orchestrator.cluster.facts.sections import Sections, define, sections
from orchestrator.shell import script

LAYOUT = define("layout", script(__file__, "describe_layout.sh"), 30.0)
#: The variable for `pki`. It also marks the scripts that need a layout: it occurs in each that includes `layout.sh`.
PKI_VARIABLE = "ORCHESTRATOR_HOST_PKI"

_KUBEADM_KUBELET_CONF = "/etc/kubernetes/kubelet.conf"
#: The API server's flags that point into kubeadm's `certificatesDir`, and the names of their files. The one that people
#: are least likely to change comes first. Source: kubeadm, `phases/controlplane/manifests.go`, `getAPIServerCommand`.
_API_SERVER_FILES = {"kubelet-client-certificate": "apiserver-kubelet-client.crt", "client-ca-file": "ca.crt"}


@dataclass(frozen=True, slots=True)
class HostLayout:
    """The paths on a host. The defaults are kubeadm's, and apply where the host shows nothing else.

    Recovery sets store this: only add fields, with defaults.
    """

    pki: str = "/etc/kubernetes/pki"  # kubeadm's `certificatesDir`
    kubelet_config: str = "/var/lib/kubelet/config.yaml"
    kubelet_env_files: tuple[str, ...] = (  # they may not exist
        "/var/lib/kubelet/kubeadm-flags.env",
        "/etc/default/kubelet",
        "/etc/sysconfig/kubelet",
    )
    containerd_config: str = "/etc/containerd/config.toml"
    kubectl: str = ""  # "" if the host has none; the same for the next three
    kubeadm: str = ""
    etcdctl: str = ""  # on the host itself, not in etcd's image
    etcdutl: str = ""
    extra_path: tuple[str, ...] = ()  # directories of these binaries that are not on the PATH
    container: bool = False  # the host is a container

    def environment(self) -> dict[str, str]:
        """Return the variables that `layout.sh` reads."""
        return {
            PKI_VARIABLE: self.pki,
            "ORCHESTRATOR_HOST_KUBELET_CONFIG": self.kubelet_config,
            "ORCHESTRATOR_HOST_KUBELET_ENV_FILES": " ".join(self.kubelet_env_files),
            "ORCHESTRATOR_HOST_CONTAINERD_CONFIG": self.containerd_config,
            "ORCHESTRATOR_HOST_PATH": ":".join(self.extra_path),
        }


def parse_layout(answer: str) -> HostLayout:
    """Parse the answer to LAYOUT."""
    parts = sections(answer)
    default = HostLayout()
    kubelet = _flags(parts, "kubelet")
    containerd = _flags(parts, "containerd")
    # Source: minikube, `bootstrapper/bsutil/binaries.go`: kubectl and kubeadm are only next to the kubelet.
    off_path = _binaries(parts, "next-to-kubelet")
    binaries = off_path | _binaries(parts, "on-path")
    # Source: systemctl(1) prints each EnvironmentFile as `PATH (ignore_errors=yes)`.
    env_files = tuple(line.partition(" (")[0] for line in parts.text("kubelet-env-files").splitlines())
    return HostLayout(
        pki=_certificate_directory(parts) or default.pki,
        kubelet_config=_absolute(kubelet.get("config", "")) or default.kubelet_config,
        kubelet_env_files=env_files or default.kubelet_env_files,
        containerd_config=_absolute(containerd.get("config") or containerd.get("c", "")) or default.containerd_config,
        kubectl=binaries.get("kubectl", ""),
        kubeadm=binaries.get("kubeadm", ""),
        etcdctl=binaries.get("etcdctl", ""),
        etcdutl=binaries.get("etcdutl", ""),
        extra_path=tuple(dict.fromkeys(posixpath.dirname(path) for path in off_path.values())),
        container=bool(parts.text("container")),
    )


def _certificate_directory(parts: Sections) -> str:
    """Return the directory that kubeadm's API server uses, or else its kubelet; "" if it is unknown."""
    api_server = _flags(parts, "kube-apiserver")
    for flag, name in _API_SERVER_FILES.items():
        if directory := _directory_of(api_server.get(flag, ""), name):
            return directory
    return _directory_from_kubelet(parts)


def _directory_from_kubelet(parts: Sections) -> str:
    """Return the directory of the kubelet's client CA; "" unless that is kubeadm's `ca.crt`."""
    kubelet = _flags(parts, "kubelet")
    if kubelet.get("kubeconfig") != _KUBEADM_KUBELET_CONF:
        return ""  # not set up by kubeadm: the directory of its CA can be any, such as /var/lib/kubelet
    config = load_document(parts["kubelet-config"][0].text if "kubelet-config" in parts else "")
    in_config = str(value_at(config, "authentication", "x509", "clientCAFile") or "")
    ca_file = kubelet.get("client-ca-file") or in_config
    if _is_custom_ca(ca_file, parts):
        return ""  # it can be anywhere, so it says nothing about `certificatesDir`
    return _directory_of(ca_file, "ca.crt")


def _is_custom_ca(ca_file: str, parts: Sections) -> bool:
    """Return whether /etc/kubernetes/pki/ca.crt exists, and resolves to a path other than `ca_file`."""
    # Source: Kubespray, `preinstall/tasks/0050-create_directories.yml`: `pki` is a link to the real directory.
    resolved_default_ca = parts.text("default-ca")
    return bool(resolved_default_ca) and resolved_default_ca != ca_file


def _directory_of(path: str, name: str) -> str:
    """Return the directory of a file if the file has this name, else ""."""
    directory, actual = posixpath.split(_absolute(path))
    return directory if actual == name else ""


def _absolute(path: str) -> str:
    return posixpath.normpath(path) if path.startswith("/") else ""


def _flags(parts: Sections, component: str) -> dict[str, str]:
    """Return a component's flags. If one is repeated, the last value applies."""
    lines = [line for part in parts.get("flags", ()) if part.fields == (component,) for line in part.text.splitlines()]
    return {name: value for name, _, value in (line.partition("=") for line in lines)}


def _binaries(parts: Sections, section: str) -> dict[str, str]:
    """Return the name -> the path of each binary in these sections."""
    return {part.fields[0]: part.text.strip() for part in parts.get(section, ())}
