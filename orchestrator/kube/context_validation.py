"""Reject an invalid kubeconfig context before any request is sent."""

from __future__ import annotations

from urllib.parse import urlsplit

from orchestrator.errors import BadUsage
from orchestrator.kube import kubeconfig, proxies
from orchestrator.messages import suggest


def validate_context(choice: kubeconfig.Choice) -> None:
    """Raise BadUsage if the cluster or user entry is invalid. Source: client-go `tools/clientcmd/validation.go`."""

    def invalid(problem: str, remedy: str = "") -> BadUsage:
        default_remedy = f"fix {', '.join(str(p) for p in choice.files)}, or get a new kubeconfig"
        return BadUsage(f"context {choice.context}: {problem}", remedy=remedy or default_remedy)

    cluster, user = choice.cluster_entry, choice.user_entry
    if not cluster:
        raise invalid(f"cluster {choice.cluster} is not defined" if choice.cluster else "no cluster is set")
    if not proxies.is_url(cluster.server) or urlsplit(cluster.server).scheme not in ("http", "https"):
        fix = str(suggest.kubectl("config set-cluster", choice.cluster, "--server=https://HOST:6443"))
        raise invalid(f"cluster {choice.cluster} has an invalid server URL ({cluster.server or 'none'})", fix)
    if cluster.proxy_url and not proxies.is_url(cluster.proxy_url):
        raise invalid("proxy-url must start with http://, https:// or socks5://")
    if cluster.insecure_skip_tls_verify and (cluster.certificate_authority or cluster.certificate_authority_data):
        raise invalid("certificate-authority and insecure-skip-tls-verify cannot both be set")
    if choice.user and not user:
        raise invalid(f"user {choice.user} is not defined, or its `user` entry is empty")
    if user and not user.as_user and (user.as_uid or user.as_groups or user.as_user_extra):
        raise invalid(f"user {choice.user} sets as-uid, as-groups or as-user-extra without `as`")
