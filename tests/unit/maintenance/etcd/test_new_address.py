"""A member whose host got a new address, while its certificate is still for the old one."""

import json

import pytest

from orchestrator.maintenance.etcd.hosts import Etcd, parse_host
from orchestrator.maintenance.etcd.members import find_problems, parse_etcd
from tests.fakes.certificates import Certificates
from tests.fakes.services import section

LOOPBACK, NEW, OTHER = (f"https://{address}:2379" for address in ("127.0.0.1", "198.18.0.7", "198.18.0.12"))
CAUSE = "x509: certificate is valid for 127.0.0.1, 198.18.0.11, not 198.18.0.7"


def answer(urls, health, log=""):
    members = [{"ID": n, "name": f"cp-{n}", "clientURLs": [url]} for n, url in enumerate(urls, 1)]
    status = {"header": {"member_id": len(urls)}, "version": "3.5.21", "leader": len(urls)}
    parts = {
        "members": {"members": members},
        "status": [{"Endpoint": url, "Status": status} for url, error in health.items() if not error],
        "health": [{"endpoint": url, "health": not error, "error": error} for url, error in health.items()],
        "alarms": {},
    }
    return "".join(section(name, text=json.dumps(part)) for name, part in parts.items()) + section("tls", text=log)


def host(certificate, url=NEW):
    process = section("process", "7", text=f"advertise-client-urls={url}")
    return parse_host("cp-1", process + section("certificate", text=certificate))


def test_single_member_that_is_healthy_on_loopback_is_healthy():
    facts = parse_etcd(answer([NEW], {LOOPBACK: ""}))

    assert find_problems(facts) == ()
    assert facts.problem_of(facts.members[0]) == facts.health[facts.statuses[0].endpoint] == ""


def test_timeout_is_replaced_by_the_cause_in_the_clients_log():
    log = json.dumps({"target": "etcd-endpoints://0xc0/198.18.0.7:2379", "error": f'desc = "transport: {CAUSE}"'})
    third = "https://198.18.0.13:2379"

    facts = parse_etcd(answer([NEW, third, OTHER], {NEW: "deadline exceeded", third: "refused", OTHER: ""}, log))

    assert facts.health == {NEW: CAUSE, third: "refused", OTHER: ""}


@pytest.mark.parametrize(("urls", "is_reported"), [([NEW], False), ([NEW, OTHER], True)])
def test_status_names_both_addresses_and_the_renewal(tmp_path, urls, is_reported):
    moved = host(Certificates(tmp_path).issue("127.0.0.1")[0].read_text())

    troubles = Etcd("prod", 0.0, {"cp-1": moved}, parse_etcd(answer(urls, {urls[-1]: ""}))).problems

    assert any("127.0.0.1, not 198.18.0.7: orchestrator certificates renew" in t for t in troubles) is is_reported


@pytest.mark.parametrize("url", [LOOPBACK, "https://cp-1.example.com:2379", "http://198.18.0.7:2379"])
def test_only_addresses_that_are_served_with_tls_are_compared(tmp_path, url):
    assert host(Certificates(tmp_path).issue("127.0.0.1")[0].read_text(), url).certificate_mismatch == ""


def test_unreadable_certificate_shows_no_mismatch():
    assert host("not a certificate").certificate_mismatch == ""


def test_certificate_without_alternative_names_shows_no_mismatch(tmp_path):
    assert host(Certificates(tmp_path).ca_file.read_text()).certificate_mismatch == ""
