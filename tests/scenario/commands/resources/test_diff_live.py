"""`resources diff --live`: an export and the cluster, against an API server on loopback."""

import pytest

from orchestrator.cli.main import main
from tests.fakes.resources import CONFIG_MAPS, NAMESPACES, SECRETS, ResourceApi, item

GROUPS = {"v1": [CONFIG_MAPS, NAMESPACES, SECRETS]}


@pytest.fixture
def run(monkeypatch, tmp_path, capsys):
    """Runs a command on a cluster whose ConfigMap and Secret have this value."""
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in ("KUBERNETES_SERVICE_HOST", "HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"):
        monkeypatch.delenv(name, raising=False)

    def command(value, *words):
        objects = {
            "/api/v1/namespaces": [item("shop")],
            "/api/v1/configmaps": [item("settings", "shop", data={"colour": value})],
            "/api/v1/secrets": [item("db", "shop", type="Opaque", data={"password": value})],
        }
        with ResourceApi(GROUPS, objects) as api:
            monkeypatch.setenv("KUBECONFIG", str(api.kubeconfig(tmp_path)))
            with pytest.raises(SystemExit) as ended:
                main(["resources", *words])
        return ended.value.code, capsys.readouterr().out

    return command


def test_an_export_is_compared_with_the_same_objects_of_the_cluster(run, tmp_path):
    run("red", "export", str(tmp_path / "out"))

    same, _ = run("red", "diff", str(tmp_path / "out"), "--live")
    other, text = run("blue", "diff", str(tmp_path / "out"), "--live")

    assert (same, other) == (0, 3)
    assert text == (
        "changed  ConfigMap shop/settings\n  data.colour: red → blue\n0 added, 0 removed, 1 changed\n"
        "not compared: the values of 1 Secret that an export omits\n"
    )


def test_values_of_secrets_are_compared_if_the_export_has_them_and_are_not_shown(run, tmp_path):
    run("red", "export", str(tmp_path / "out"), "--secrets", "plain")

    code, text = run("blue", "diff", str(tmp_path / "out"), "--live", "-o", "json")

    assert code == 3
    assert '"path": "data.password"' in text
    assert text.count("blue") == 1


def test_a_directory_without_an_index_cannot_be_compared_with_the_cluster(run, tmp_path):
    (tmp_path / "plain").mkdir()

    assert run("red", "diff", str(tmp_path / "plain"), "--live")[0] == 2


@pytest.mark.parametrize("form", ["table", "json"])
def test_commands_in_the_objects_of_users_are_shown_as_they_are(run, tmp_path, form):
    run("kubectl get pods", "export", str(tmp_path / "out"))

    context = ("--context", "stub")
    _, text = run(
        "kubectl get nodes; orchestrator status", "diff", str(tmp_path / "out"), "--live", *context, "-o", form
    )

    assert "kubectl get pods" in text
    assert "kubectl get nodes; orchestrator status" in text


def test_an_interrupted_first_export_cannot_be_compared_with_the_cluster(run, tmp_path):
    (tmp_path / "out").mkdir()
    (tmp_path / "out" / "orchestrator.yaml").write_text("{format: 1, complete: false}")

    assert run("red", "diff", str(tmp_path / "out"), "--live")[0] == 2


def test_an_export_is_updated_with_its_kinds_in_another_order(run, tmp_path):
    assert run("red", "export", str(tmp_path / "out"), "--kind", "secrets,configmaps")[0] == 0

    assert run("red", "export", str(tmp_path / "out"), "--kind", "configmaps,secrets")[0] == 0
    assert run("red", "export", str(tmp_path / "out"), "--kind", "configmaps")[0] == 2
