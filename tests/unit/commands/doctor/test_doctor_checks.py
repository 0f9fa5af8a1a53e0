"""How `doctor` evaluates what it has read."""

import pytest

from orchestrator.commands.doctor import checks
from orchestrator.kube.server_info import Credentials, ServerAnswer
from orchestrator.maintenance.preflight import Severity

DAY = 86400.0
NOW = 1_000_000.0


@pytest.mark.parametrize(
    ("version", "level", "evidence"),
    [
        ((3, 15, 2, "final", 0), Severity.NOTE, "3.15.2"),
        ((4, 0, 0), Severity.NOTE, "4.0.0"),
        ((3, 14, 8), Severity.ERROR, "3.14.8"),
    ],
)
def test_python_must_be_at_least_the_oldest_supported_version(version, level, evidence):
    found = checks.python(version)

    assert (found.severity, found.text) == (level, evidence)
    assert ("3.15" in found.remedy) is (level is Severity.ERROR)


@pytest.mark.parametrize(
    ("mode", "directory", "level", "remedy"),
    [
        (0o600, False, Severity.NOTE, ""),
        (0o400, False, Severity.NOTE, ""),
        (0o700, True, Severity.NOTE, ""),
        (0o640, False, Severity.WARNING, "chmod 0600 /x"),
        (0o601, False, Severity.WARNING, "chmod 0600 /x"),
        (0o755, True, Severity.WARNING, "chmod 0700 /x"),
    ],
)
def test_a_mode_that_lets_other_users_in_is_a_warning(mode, directory, level, remedy):
    found = checks.file_mode("kubeconfig", "/x", mode, directory=directory)

    assert (found.check, found.severity, found.remedy) == ("kubeconfig", level, remedy)
    assert f"(mode {mode:04o})" in found.text


@pytest.mark.parametrize(("took_s", "level"), [(0.042, Severity.NOTE), (1.0, Severity.NOTE), (1.001, Severity.WARNING)])
def test_a_slow_server_is_a_warning(took_s, level):
    found = checks.connection("https://x:6443", ServerAnswer("v1.36.3", took_s, None))

    assert found.severity is level
    assert f"{took_s * 1000:.0f} ms" in found.text
    assert bool(found.remedy) is (level is not Severity.NOTE)


@pytest.mark.parametrize(
    ("ahead_s", "level", "evidence"),
    [
        (0.0, Severity.NOTE, "0s"),
        (-4.2, Severity.NOTE, "5s"),
        (5.0, Severity.NOTE, "5s"),
        (90.4, Severity.WARNING, "90s behind"),
        (-90.4, Severity.WARNING, "90s ahead"),
        (None, Severity.WARNING, "unknown"),
    ],
)
def test_clock_skew_is_reported_with_its_direction(ahead_s, level, evidence):
    found = checks.clock(ahead_s)

    assert found.severity is level
    assert evidence in found.text


@pytest.mark.parametrize(
    ("text", "level", "evidence"),
    [
        ("v1.36.3", Severity.NOTE, "v1.36.3"),
        ("v1.31.0-eks-1a2b", Severity.NOTE, "v1.31.0-eks-1a2b"),
        ("v1.19.16", Severity.WARNING, "v1.19.16 is not supported"),
        ("v1.20.3", Severity.WARNING, "v1.20.3; supported: 1.20 to 1.38, but upgrades only from 1.24"),
        ("v1.24.0", Severity.NOTE, "v1.24.0"),
        ("v1.39.0", Severity.WARNING, "v1.39.0"),
        ("v2.36.0", Severity.WARNING, "v2.36.0"),
        ("nightly", Severity.WARNING, "unknown (nightly)"),
        ("", Severity.WARNING, "unknown"),
    ],
)
def test_an_unsupported_server_version_is_a_warning(text, level, evidence):
    found = checks.server_version(text)

    assert found.severity is level
    assert found.text.startswith(evidence)


@pytest.mark.parametrize(
    ("at", "level", "evidence"),
    [
        (NOW + 400 * DAY, Severity.NOTE, "400 days"),
        (NOW + 30 * DAY, Severity.NOTE, "30 days"),
        (NOW + 29 * DAY, Severity.WARNING, "29 days"),
        (NOW + 36 * 3600, Severity.WARNING, "36 hours"),
        (NOW + 600, Severity.WARNING, "10 minutes"),
        (NOW + 90, Severity.WARNING, "90s"),
        (NOW, Severity.ERROR, "0s ago"),
        (NOW - 3 * DAY, Severity.ERROR, "3 days ago"),
    ],
)
def test_expiring_soon_is_a_warning_and_expired_is_a_failure(at, level, evidence):
    found = checks.expiry("certificate", "it", at, NOW, "renew it")

    assert (found.check, found.severity) == ("certificate", level)
    assert found.text.endswith(evidence)
    assert found.remedy == ("" if level is Severity.NOTE else "renew it")


def test_an_unknown_expiry_is_a_warning():
    found = checks.expiry("certificate", "it", None, NOW, "renew it")

    assert (found.severity, found.remedy) == (Severity.WARNING, "")


@pytest.mark.parametrize(
    ("found", "level", "evidence"),
    [
        (Credentials("none", None), Severity.WARNING, "anonymous"),
        (Credentials("client certificate", NOW + 400 * DAY), Severity.NOTE, "400 days"),
        (Credentials("client certificate", NOW + DAY), Severity.WARNING, "24 hours"),
        (Credentials("token", NOW + 600), Severity.NOTE, "10 minutes"),
        (Credentials("token", NOW + 90 * DAY), Severity.NOTE, "90 days"),
        (Credentials("token", NOW - 600), Severity.ERROR, "10 minutes ago"),
        (Credentials("token", None), Severity.WARNING, "unknown"),
        (Credentials("token", NOW - 600, renews=True), Severity.NOTE, "renewed"),
    ],
)
def test_credentials_are_judged_by_expiry_and_automatic_renewal(found, level, evidence):
    judged = checks.credentials(found, NOW)

    assert judged.severity is level
    assert evidence in judged.text


def test_plain_http_explains_missing_credentials():
    assert "plain http" in checks.credentials(Credentials("none", None), NOW, encrypted=False).text


def test_remaining_days_are_rounded_down():
    assert "364 days" in checks.expiry("certificate", "it", NOW + 364.6 * DAY, NOW, "").text


@pytest.mark.parametrize(
    ("lacking", "level", "evidence"),
    [
        ({}, Severity.NOTE, ""),
        ({"patch nodes": ""}, Severity.ERROR, "patch nodes"),
        ({"delete pods": "--disable-eviction"}, Severity.WARNING, "delete pods (--disable-eviction)"),
        (
            {"patch nodes": "", "delete pods": "--disable-eviction"},
            Severity.ERROR,
            "patch nodes; delete pods (--disable-eviction)",
        ),
    ],
)
def test_a_permission_that_only_a_flag_needs_is_only_a_warning(lacking, level, evidence):
    (found,) = checks.permissions({"drain": lacking})

    assert (found.check, found.severity) == ("permissions: drain", level)
    assert found.text.endswith(evidence)
    assert ("orchestrator doctor --for drain --roles" in found.remedy) is bool(lacking)


def test_the_permissions_of_undo_keep_their_check_name_and_are_suggested_as_undo():
    (found,) = checks.permissions({"release": {"patch nodes": ""}})

    assert found.check == "permissions: release"
    assert "--for undo" in found.remedy


def test_each_command_has_a_finding_of_its_own():
    found = checks.permissions({"status": {}, "drain": {"patch nodes": ""}})

    assert [(f.check, f.severity) for f in found] == [
        ("permissions: status", Severity.NOTE),
        ("permissions: drain", Severity.ERROR),
    ]
