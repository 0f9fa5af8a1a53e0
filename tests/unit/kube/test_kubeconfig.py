"""Choosing a context inside a pod."""

import pytest

from orchestrator.errors import BadUsage
from orchestrator.kube import kubeconfig


def test_unknown_context_does_not_fall_back_to_the_cluster_of_the_pod(tmp_path, monkeypatch):
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "missing"))
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")

    with pytest.raises(BadUsage, match="context 'prod' not found"):
        kubeconfig.choose(None, "prod")

    assert kubeconfig.choose(None, "in-cluster") == kubeconfig.choose(None, None)
