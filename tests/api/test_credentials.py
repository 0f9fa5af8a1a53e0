"""Errors for wrong credentials and untrusted servers, with real certificates and tokens."""

from datetime import timedelta

import pytest
import yaml

from lab.api import keys, tier
from tests.api.command import Command

pytestmark = pytest.mark.api


@pytest.fixture
def command_as(plane, tmp_path):
    """Gives the command with these credentials in its kubeconfig."""

    def made(name, credentials):
        return Command(tier.write_kubeconfig(plane, name, credentials, name=name), tmp_path)

    return made


def with_certificate(pair):
    return {"client-certificate": str(pair.certificate), "client-key": str(pair.key)}


def problem(said):
    """The lines of an error, which has to be one error with a remedy, and no traceback."""
    lines = said.stderr.splitlines()
    assert sum(line.startswith("error: ") for line in lines) == 1, said.stderr
    assert any(line.startswith("hint: ") for line in lines), said.stderr
    assert "Traceback" not in said.stderr
    assert said.stdout == ""
    return said.stderr


@pytest.mark.essential
def test_a_certificate_of_an_administrator_is_enough(plane, command_as):
    command = command_as("admin", with_certificate(plane.clients.client("admin", ["system:masters"])))

    found = command.json("status")

    assert found["certificates"]["credentials"]["kind"] == "client certificate"
    assert found["certificates"]["credentials"]["ends"] is not None


def test_expired_certificate_is_reported_with_its_expiry(plane, command_as):
    pair = plane.clients.client("late", ["system:masters"], valid=timedelta(hours=-1))

    said = problem(command_as("late", with_certificate(pair))("status", code=12))

    assert "credentials" in said
    assert "the client certificate expired on 20" in said


@pytest.mark.essential
def test_unknown_token_is_rejected(command_as):
    said = problem(command_as("stranger", {"token": "no-such-token"})("drain", "n1", code=12))

    assert "context lab-api" in said


@pytest.mark.essential
def test_missing_permission_is_reported(plane, command_as):
    command = command_as("visitor", with_certificate(plane.clients.client("visitor")))

    said = problem(command("drain", "n1", code=12))

    assert 'cannot get resource "nodes"' in said
    assert "orchestrator help rbac" in said


@pytest.mark.essential
def test_server_with_an_untrusted_certificate_is_not_contacted(plane, tmp_path):
    (tmp_path / "other").mkdir()
    other = keys.CertificateAuthority(tmp_path / "other").certificate
    mine = plane.kubeconfig.read_text().replace(str(plane.certificate_authority), str(other))
    (tmp_path / "kubeconfig").write_text(mine)

    said = problem(Command(tmp_path / "kubeconfig", tmp_path)("status", code=12))

    assert "cannot be trusted" in said


def test_static_token_is_not_reported_as_self_renewing(orchestrator):
    found = orchestrator.json("status")

    assert found["certificates"]["credentials"]["renews"] is False


def test_impersonation_uses_the_other_users_permissions(plane, command_as):
    administrator = with_certificate(plane.clients.client("admin", ["system:masters"]))

    said = problem(command_as("jo", {**administrator, "as": "nobody"})("cordon", "n1", code=12))

    assert 'User "nobody" cannot' in said


def test_token_file_may_end_with_a_newline(plane, command_as, tmp_path):
    known = yaml.safe_load(plane.kubeconfig.read_text())["users"][0]["user"]["token"]
    (tmp_path / "token").write_text(f"{known}\n")

    found = command_as("file", {"tokenFile": str(tmp_path / "token")}).json("status")

    assert found["certificates"]["credentials"]["kind"] == "token"
