"""The CAs of a cluster from scratch, and the kubeconfigs that they sign."""

from __future__ import annotations

import base64
import json
import secrets
from datetime import timedelta
from typing import TYPE_CHECKING

from lab.api import keys

if TYPE_CHECKING:
    from pathlib import Path

    from lab.state import Cluster

_YEAR = timedelta(days=365)


class Identities:
    """All keys of a new cluster. They stay in `pki` in the cluster's directory."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        directory = cluster.directory / "pki"
        (directory / "etcd").mkdir(parents=True)
        self.kubernetes = keys.CertificateAuthority(directory, "kubernetes-ca")
        self.etcd = keys.CertificateAuthority(directory / "etcd", "etcd-ca")
        self.service_accounts = keys.service_account_keys(directory)
        self.encryption_key = base64.b64encode(secrets.token_bytes(32)).decode()

    def write_admin_kubeconfig(self) -> None:
        """Write the kubeconfig with which this machine reaches the cluster."""
        cluster = self._cluster
        cluster.kubeconfig.touch(mode=0o600)
        cluster.kubeconfig.write_text(self.kubeconfig(cluster.endpoint, "admin", "system:masters"))

    def client(self, user: str, *groups: str) -> keys.Pair:
        """Create the certificate of a user of the API."""
        return self.kubernetes.client(user, groups, valid=_YEAR)

    def kubeconfig(self, address: str, user: str, *groups: str) -> str:
        """Return a kubeconfig for the API server at an address, with a new certificate of the user."""
        pair, name = self.client(user, *groups), self._cluster.context
        server = {
            "server": f"https://{address}:{self._cluster.api_port}",
            "certificate-authority-data": _data(self.kubernetes.certificate),
        }
        identity = {"client-certificate-data": _data(pair.certificate), "client-key-data": _data(pair.key)}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": name, "cluster": server}],
            "users": [{"name": user, "user": identity}],
            "contexts": [{"name": name, "context": {"cluster": name, "user": user}}],
            "current-context": name,
        }
        return json.dumps(config, indent=1) + "\n"


def _data(file: Path) -> str:
    return base64.b64encode(file.read_bytes()).decode()
