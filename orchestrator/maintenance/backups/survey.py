"""Read etcd's status before a backup, even if the API server is down."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.topology import go_offline_and_identify_cluster
from orchestrator.errors import ApiError, ApiForbidden, ApiUnauthorized, HostUnreachable
from orchestrator.maintenance.backups.offline_etcd import read_status_offline
from orchestrator.maintenance.backups.plan import BackupRequest
from orchestrator.maintenance.backups.repository import Repository, default_directory
from orchestrator.maintenance.backups.store.destinations.url import match_node_path, parse_destination
from orchestrator.maintenance.etcd import status as etcd_status
from orchestrator.maintenance.etcd.hosts import Etcd
from orchestrator.messages import suggest


class _EtcdSurvey(NamedTuple):
    etcd: Etcd
    api_is_up: bool


def survey_etcd(app: Connection, request: BackupRequest, log: Callable[[str], None]) -> _EtcdSurvey:
    """Read the etcd members. A backup also works without the API."""
    try:
        return _EtcdSurvey(etcd_status.survey(app), api_is_up=True)
    except ApiError as err:
        if not _may_continue_offline(request, err):
            raise
        is_identified = go_offline_and_identify_cluster(app, err)
        if not is_identified:  # the kubeconfig must at least say which cluster is meant
            raise
        return _EtcdSurvey(_read_etcd_offline(app, request, log, err), api_is_up=False)


def _may_continue_offline(request: BackupRequest, err: ApiError) -> bool:
    if isinstance(err, ApiForbidden):
        return False  # the API is up
    if isinstance(err, ApiUnauthorized):
        # A scheduled backup must fail. Otherwise nobody notices the expired credentials, and all later backups run
        # offline too, without the cluster's lock.
        return request.reason != "scheduled"
    return True


def _read_etcd_offline(app: Connection, request: BackupRequest, log: Callable[[str], None], err: ApiError) -> Etcd:
    requested_hosts = (request.node,) if request.node else ()
    # Without the API, the records of earlier snapshots say which hosts exist. Skip a FILE.db, which is a single file,
    # and a NODE:/DIR, which is itself on one of those hosts.
    urls = [url for url in request.destinations if not parse_destination(url).file and not match_node_path(url)]
    repository = Repository(app, [*urls, str(default_directory())])
    etcd = read_status_offline(app, repository, log, err, command="backup", via_hosts=requested_hosts)
    if not etcd.hosts:
        raise HostUnreachable(
            f"cannot reach any control plane node: {'; '.join(etcd.unreached.values())}",
            remedy=f"try another host with --via HOST, or check the connection: {suggest.orchestrator('hosts check')}",
        )
    return etcd
