"""Before a rollback starts the API server on kubeadm's copy of etcd's data, it checks the keys against that copy."""

from types import SimpleNamespace

from orchestrator.commands.upgrade.rollback.decryption import check_decryption
from orchestrator.commands.upgrade.rollback.original_steps import Originals
from orchestrator.commands.upgrade.rollback.settings import NodeManifests, SettingsChoice
from orchestrator.kube.versions import parse
from orchestrator.maintenance.preflight import refuse_unaccepted
from tests.fakes import boltfiles, hosts
from tests.fakes.encryption import NEW, OLD, SECRET, configuration, encrypted, provider
from tests.fakes.refusals import refused_by
from tests.fakes.site import FakeSite
from tests.fakes.time import FakeClock


def check(directory, **keys):
    """Check a copy of the data whose Secret is encrypted with `k1`. Returns the warnings."""
    database = directory / "etcd/member/snap/db"
    database.parent.mkdir(parents=True)
    database.write_bytes(boltfiles.database(boltfiles.Keys().put(SECRET, encrypted("aescbc", "k1")).pairs))
    (directory / "keys.yaml").write_text(configuration(provider("aescbc", **keys)))
    flag = f"--encryption-provider-config={directory}/keys.yaml"
    server = {
        "kube-apiserver": f"spec:\n  containers:\n  - command:\n    - kube-apiserver\n    - {flag}\n    image: a\n"
    }
    reader = FakeSite(FakeClock(), directory / "site").reader()
    app = SimpleNamespace(read_client=reader, reader=reader, machines=reader.machines, host=lambda _: hosts.local())
    version = parse("1.36.3")
    manifests = NodeManifests("cp-1", version, tuple(server), server, server, frozenset(), Originals(version, {}))
    warnings = []
    findings = check_decryption(
        app, manifests, SettingsChoice(), warnings.append, etcd_data_copy=str(directory / "etcd")
    )
    refuse_unaccepted(findings, (), "the rollback")
    return warnings


def test_key_that_was_removed_since_the_upgrade_refuses_the_rollback(tmp_path):
    with refused_by("UndecryptableData", match='"k1"'):
        check(tmp_path, k2=NEW)


def test_rotation_that_kept_the_old_key_passes(tmp_path):
    assert check(tmp_path, k2=NEW, k1=OLD) == []
