"""Requests to mirrors and other web servers."""

import pytest

from orchestrator.errors import Refused
from orchestrator.transport import web
from tests.fakes.certificates import Certificates
from tests.fakes.server import ApiServer, ok


def test_certificate_that_curl_accepts_is_trusted_only_with_its_ca(tmp_path, monkeypatch):
    certificates = Certificates(tmp_path)
    with ApiServer(tls=certificates) as server:
        server.on("GET", "/file", ok({"kind": "Release"}))
        with pytest.raises(Refused, match="certificate verify failed"):
            web.read(f"{server.url}/file", 0.0)

        monkeypatch.setenv("SSL_CERT_FILE", str(certificates.ca_file))

        assert b"Release" in web.read(f"{server.url}/file", 0.0).body
