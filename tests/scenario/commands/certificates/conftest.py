"""The command line of an operator of a `PkiCluster`."""

from functools import partial
from types import SimpleNamespace

import pytest

from orchestrator.cli.main import main
from orchestrator.commands.certificates.facts import ADMIN_CONF
from tests.fakes.kubeadm_pki import PkiApp

pytest.register_assert_rewrite("tests.scenario.commands.certificates.checks")


@pytest.fixture
def operate(tmp_path, monkeypatch, capsys):
    """Returns the command line of a user who has a copy of the cluster's admin.conf."""
    path = tmp_path / "config"
    for name, value in {"KUBECONFIG": path, "XDG_STATE_HOME": tmp_path / "state", "HOME": tmp_path}.items():
        monkeypatch.setenv(name, str(value))

    def on(cluster):
        path.write_bytes(cluster.hosts["cp-1"].files[ADMIN_CONF])

        def run(*words, code=0):
            with pytest.raises(SystemExit) as end:
                main(list(map(str, words)), make_app=partial(PkiApp, cluster))
            said = capsys.readouterr()
            assert end.value.code == code, said.err
            return SimpleNamespace(out=said.out, err=said.err)

        run.kubeconfig = path
        return run

    return on
