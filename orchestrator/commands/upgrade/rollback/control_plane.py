"""Check that a control plane node can run its older manifests, and describe its rollback to the planners."""

from __future__ import annotations

from collections.abc import Callable

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.host import HostFacts
from orchestrator.commands.upgrade.rollback.decryption import check_decryption
from orchestrator.commands.upgrade.rollback.plan import RollbackRequest
from orchestrator.commands.upgrade.rollback.restore_point import RestorePoint
from orchestrator.commands.upgrade.rollback.settings import SettingsChoice, check_settings, read_manifests
from orchestrator.kube.model import Node
from orchestrator.maintenance.rolling.plan import MaintenanceOptions
from orchestrator.transport.locate import network_address, provider_of


def check_and_describe(
    app: Connection,
    node: Node,
    host: HostFacts,
    restore_point: RestorePoint,
    options: MaintenanceOptions,
    choice: SettingsChoice,
    say: Callable[[str], None],
    *,
    api_down: bool = False,
) -> RollbackRequest:
    """Raise Refused if the older version could not start. The caller fills in what depends on the other nodes."""
    manifests = read_manifests(app.reader, node.name, restore_point.version, restore_point.manifest_paths)
    check_decryption(app, manifests, choice, say, etcd_data_copy=restore_point.etcd_data_copy)
    check_settings(app.reader, manifests, choice, say)
    missing_images = manifests.missing_images()
    if missing_images and api_down:
        say(f"warning: the kubelet of {node.name} will have to pull {', '.join(missing_images)}")
    return RollbackRequest(
        name=options.name,
        owner=app.owner,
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
