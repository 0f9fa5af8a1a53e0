"""The one parser of certificates."""

import ssl
import warnings

from orchestrator.kube import expiry
from orchestrator.kube.pem import load_certificates
from tests.fakes.certificates import Certificates

DAY_S = 86400


def issue(tmp_path, name, days):
    return Certificates(tmp_path).issue(name, valid_s=days * DAY_S)[0].read_bytes()


def test_bundle_lasts_as_long_as_its_last_certificate(tmp_path):
    early, late = issue(tmp_path, "early", 1), issue(tmp_path, "late", 9)

    assert expiry.of_certificate(early + late) == expiry.of_certificate(early)
    assert expiry.of_bundle(early + late) == expiry.of_certificate(late)


def test_damaged_input_has_no_certificates(tmp_path):
    damaged = b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"

    assert load_certificates(issue(tmp_path, "good", 1) + damaged) == load_certificates(b"text") == ()
    assert expiry.of_bundle(b"") is None


def test_serial_number_that_is_not_positive_raises_no_warning(tmp_path):
    der = ssl.PEM_cert_to_DER_cert(issue(tmp_path, "ca", 1).decode())
    # The serial number follows the version, and its high bit makes it negative. Older kubeadm used 0.
    at = der.index(b"\xa0\x03\x02\x01\x02\x02") + 7
    changed = der[:at] + b"\x80" + der[at + 1 :]

    with warnings.catch_warnings():
        warnings.simplefilter("error")
        assert len(load_certificates(changed)) == 1
