"""Check that a control plane node can run its older manifests, and describe its rollback to the planners."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.host import HostFacts
from orchestrator.commands.upgrade.rollback.checks import check_old_binaries
from orchestrator.commands.upgrade.rollback.decryption import check_decryption
from orchestrator.commands.upgrade.rollback.plan import RollbackRequest
from orchestrator.commands.upgrade.rollback.restore_point import RestorePoint
from orchestrator.commands.upgrade.rollback.settings import NodeManifests, SettingsChoice, check_settings
from orchestrator.kube.model import Node
from orchestrator.maintenance.preflight import (
    Finding,
)
from orchestrator.maintenance.rolling.plan import MaintenanceOptions
from orchestrator.transport.locate import network_address, provider_of


def check_node(
    app: Connection,
    host: HostFacts,
    manifests: NodeManifests,
    choice: SettingsChoice,
    say: Callable[[str], None],
    *,
    etcd_data_copy: str = "",
) -> Iterator[Finding]:
    """Report why the older version could not start on the node, or could not decrypt its data."""
    yield from check_old_binaries(host, manifests.version)
    if choice.keeps and (invalid := list(manifests.check_valid())):
        yield from invalid
        return  # the other checks need the manifests that would be generated
    yield from check_decryption(app, manifests, choice, say, etcd_data_copy=etcd_data_copy)
    yield from check_settings(app.reader, manifests, choice, say)


def describe(
    node: Node,
    host: HostFacts,
    restore_point: RestorePoint,
    manifests: NodeManifests,
    options: MaintenanceOptions,
    choice: SettingsChoice,
    say: Callable[[str], None],
    *,
    api_down: bool = False,
) -> RollbackRequest:
    """Describe the rollback of a node that has passed its checks. The caller fills in what depends on other nodes."""
    missing_images = manifests.missing_images()
    if missing_images and api_down:
        say(f"warning: the kubelet of {node.name} will have to pull {', '.join(missing_images)}")
    return RollbackRequest(
        name=options.name,
        owner=options.owner,
        api_address=options.api_address,
        drain_params=options.drain_params,
        drain_timeout_s=options.drain_timeout_s,
        etcd_data_copy=restore_point.etcd_data_copy,
        etcd_version=restore_point.etcd_version,
        uses_packages=host.install_method != "files",
        api_down=api_down,
        hooks=options.hooks,
        node_address=network_address(node),
        provider=provider_of(node),
        keep_settings=choice.keeps,
        overwritten=manifests.originals.overwritten(),
        pulls_images=bool(missing_images) and not api_down,  # kubeadm can only pull them while the API is up
        # Left to the caller:
        control_planes=(),
        takes_snapshot=False,
        updates_kubeadm_config=False,
    )
