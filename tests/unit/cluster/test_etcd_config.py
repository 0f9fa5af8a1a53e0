"""etcd's configuration file, and what scripts get from it."""

import pytest
import yaml

from orchestrator.cluster.facts import etcd_config, host_manifests
from orchestrator.cluster.facts.etcd_config import ETCD_CONFIGS, config_flags, joining_config
from orchestrator.cluster.facts.host_manifests import HOST_MANIFESTS, script_environment

SCRIPT = ["sh", "-c", f"${host_manifests.MANIFEST_VALUES_VARIABLE} ${etcd_config.CONFIG_VALUES_VARIABLE}"]
CONFIGS = "@@file etcd.service /etc/etcd.yaml\n data-dir: /srv/my etcd\n discovery-password: hunter2\n"


@pytest.mark.parametrize(
    "text",
    [
        "data-dir: /srv/etcd\nforce-new-cluster: true\nwal-dir:\npeer-transport-security:\n  key-file: /k\n",
        "  'data-dir' : >\r\n    /srv/etcd\r\n  force-new-cluster: yes\r\n  peer-transport-security: {key-file: /k}",
        '{\t"peer-transport-security": {"key-file": "/k"}, "data-dir": "/srv/etcd", "force-new-cluster": true}',
    ],
)
def test_layout_changes_no_setting(text):
    flags = {"data-dir": "/srv/etcd", "force-new-cluster": "true", "peer-key-file": "/k"}

    assert config_flags(text) == flags
    assert config_flags(joining_config(text, "a=b")) == flags | {
        "initial-cluster": "a=b",
        "initial-cluster-state": "existing",
    }


def test_scripts_get_paths_but_no_passwords():
    variables = script_environment(SCRIPT, {HOST_MANIFESTS: "", ETCD_CONFIGS: CONFIGS}.get)

    assert (
        variables[etcd_config.CONFIG_VALUES_VARIABLE]
        == "etcd.service data-dir /srv/my etcd\netcd.service discovery-password ***"
    )


@pytest.mark.parametrize(("flag", "is_read"), [("--config-file=/etcd.yaml", True), ("--name=a", False)])
def test_static_pod_costs_a_second_query_only_if_it_has_a_config_file(flag, is_read):
    pod = yaml.safe_dump({"spec": {"containers": [{"command": ["etcd", flag]}]}}, default_flow_style=True)
    answers = {HOST_MANIFESTS: f"@@pod /etc/kubernetes/manifests/etcd.yaml\n {pod}", ETCD_CONFIGS: CONFIGS}

    assert (etcd_config.CONFIG_VALUES_VARIABLE in script_environment(SCRIPT, answers.get)) is is_read


def test_reading_the_files_needs_no_further_query():
    assert script_environment(["sh", "-c", ETCD_CONFIGS.script], {}.__getitem__) == {}
