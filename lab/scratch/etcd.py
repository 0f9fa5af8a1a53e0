"""etcd as a systemd service, in the three ways in which people configure it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lab.scratch import host

if TYPE_CHECKING:
    from lab.api.keys import CertificateAuthority
    from lab.state import Cluster, Node

KUBESPRAY_CERTIFICATES = "/etc/ssl/etcd/ssl"
_UNIT = f"{host.UNITS}/etcd.service"
_USER = "useradd --system --no-create-home --shell /usr/sbin/nologin etcd\n"


def endpoints(cluster: Cluster) -> list[str]:
    """Return the client URLs of all members."""
    return [f"https://{member.address}:2379" for member in cluster.etcd_hosts()]


def script(cluster: Cluster, node: Node, authority: CertificateAuthority) -> str:
    """Return the script that installs a member. The members of a cluster differ, unless kubeadm makes the rest."""
    place = cluster.etcd_hosts().index(node)
    style = _with_variables if cluster.by_kubeadm else (_with_variables, _with_flags, _with_file)[place % 3]
    return style(cluster, node, authority)


def _with_variables(cluster: Cluster, node: Node, authority: CertificateAuthority) -> str:
    """Source: Kubespray, roles/etcd/templates/etcd.env.j2 and etcd-host.service.j2; members are etcd1, etcd2, …."""
    member, admin = (f"{KUBESPRAY_CERTIFICATES}/{use}-{node.name}" for use in ("member", "admin"))
    paths = (f"{KUBESPRAY_CERTIFICATES}/ca.pem", f"{member}.pem", f"{member}-key.pem")
    settings = _settings(cluster, node, "/var/lib/etcd", paths)
    settings |= {"election-timeout": "5000", "heartbeat-interval": "250", "proxy": "off", "metrics": "basic"}
    lines = [f"ETCD_{name.upper().replace('-', '_')}={value}" for name, value in settings.items()]
    lines += ["", "# CLI settings", "ETCDCTL_ENDPOINTS=https://127.0.0.1:2379", f"ETCDCTL_CACERT={paths[0]}"]
    lines += [f"ETCDCTL_KEY={admin}-key.pem", f"ETCDCTL_CERT={admin}.pem", ""]
    start = ("Type=notify", "User=etcd", "EnvironmentFile=/etc/etcd.env", f"ExecStart={host.BIN}/etcd")
    client = authority.peer(f"etcd-admin-{node.name}", [node.name], [node.address])
    files = _certificates(node, authority, paths) | {
        f"{admin}.pem": client.certificate.read_text(),
        f"{admin}-key.pem": client.key.read_text(),
        "/etc/etcd.env": "\n".join(lines),
        _UNIT: host.unit("etcd", *start, "NotifyAccess=all", "LimitNOFILE=4096"),
    }
    owner = "install -d -m 700 -o etcd -g etcd /var/lib/etcd\nchown -R etcd /etc/ssl/etcd\n"
    return _USER + host.write(files) + owner


def _with_flags(cluster: Cluster, node: Node, authority: CertificateAuthority) -> str:
    """Source: Kubernetes the Hard Way, units/etcd.service: root, and a space between a flag and its value."""
    paths = ("/etc/etcd/ca.crt", "/etc/etcd/etcd.crt", "/etc/etcd/etcd.key")
    settings = _settings(cluster, node, "/var/lib/etcd", paths)
    flags = [f"--{name}" if value == "true" else f"--{name} {value}" for name, value in settings.items()]
    unit = host.unit("etcd", "Type=notify", host.exec_start("etcd", flags))
    return host.write(_certificates(node, authority, paths) | {_UNIT: unit}) + "install -d -m 700 /var/lib/etcd\n"


def _with_file(cluster: Cluster, node: Node, authority: CertificateAuthority) -> str:
    """Source: etcd 3.5, etcd.conf.yml.sample: with `--config-file`, etcd ignores flags and variables."""
    paths = ("/etc/etcd/pki/ca.pem", "/etc/etcd/pki/etcd.pem", "/etc/etcd/pki/etcd-key.pem")
    settings = _settings(cluster, node, "/var/lib/etcd/default.etcd", paths)
    tls = ("cert-file", "key-file", "trusted-ca-file", "client-cert-auth")
    lines = [f"{name}: '{value}'" for name, value in settings.items() if name.removeprefix("peer-") not in tls]
    for side in ("client", "peer"):
        lines += [f"{side}-transport-security:", *(f"  {name}: {settings[name]}" for name in tls)]
    start = ("Type=notify", "User=etcd", f"ExecStart={host.BIN}/etcd --config-file=/etc/etcd/etcd.conf.yml")
    files = {"/etc/etcd/etcd.conf.yml": "\n".join(lines) + "\n", _UNIT: host.unit("etcd", *start)}
    owner = "install -d -m 700 -o etcd -g etcd /var/lib/etcd\nchown -R etcd /etc/etcd\n"
    return _USER + host.write(_certificates(node, authority, paths) | files) + owner


def _settings(cluster: Cluster, node: Node, data: str, paths: tuple[str, str, str]) -> dict[str, str]:
    """Return etcd's settings by the names of its flags; `paths` are of the CA, the certificate and the key."""
    names = {member: f"etcd{number}" for number, member in enumerate(cluster.etcd_hosts(), 1)}
    tls = {"trusted-ca-file": paths[0], "cert-file": paths[1], "key-file": paths[2], "client-cert-auth": "true"}
    return {
        "name": names[node],
        "data-dir": data,
        "listen-client-urls": f"https://{node.address}:2379,https://127.0.0.1:2379",
        "advertise-client-urls": f"https://{node.address}:2379",
        "listen-peer-urls": f"https://{node.address}:2380",
        "initial-advertise-peer-urls": f"https://{node.address}:2380",
        "initial-cluster": ",".join(f"{name}=https://{member.address}:2380" for member, name in names.items()),
        "initial-cluster-state": "new",
        "initial-cluster-token": "k8s_etcd",
        **tls,
        **{f"peer-{name}": value for name, value in tls.items()},
    }


def _certificates(node: Node, authority: CertificateAuthority, paths: tuple[str, str, str]) -> dict[str, str]:
    pair = authority.peer(f"etcd-member-{node.name}", [node.name, "localhost"], [node.address, "127.0.0.1"])
    texts = (file.read_text() for file in (authority.certificate, pair.certificate, pair.key))
    return dict(zip(paths, texts, strict=True))
