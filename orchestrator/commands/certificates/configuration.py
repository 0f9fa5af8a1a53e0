"""What kubeadm's ClusterConfiguration and the manifests require of new certificates. Pure.

Source: kubeadm's configuration API v1beta4, `ClusterConfiguration`. `kubeadm certs renew` applies its validity period
and its algorithm (`phases/certs/renewal/manager.go`), but not its names (kubernetes/kubeadm#1447).
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum

import msgspec
import yaml

from orchestrator.commands.certificates.facts import HostCertificates
from orchestrator.errors import FactUnreadable
from orchestrator.formats.addresses import split_url
from orchestrator.formats.decoding import convert
from orchestrator.kube.durations import parse_duration
from orchestrator.messages import suggest

#: Source: kubeadm's constants: `CertificateValidityPeriod`, `CACertificateValidityPeriod`.
DAY_S = 86400.0
YEAR_S = 365 * DAY_S
CA_VALIDITY_S = 3650 * DAY_S

#: Source: kubeadm, `pkiutil.appendSANsToAltNames`: a name is an IP address or a DNS name, which may be a wildcard.
_LABEL = r"[a-z0-9]([-a-z0-9]*[a-z0-9])?"
_DNS_NAME = re.compile(rf"(\*\.)?{_LABEL}(\.{_LABEL})*")
#: Source: Go, `time.ParseDuration`: unlike our own flags, kubeadm accepts no days, weeks or years.
_GO_DURATION = re.compile(r"[0-9.hms]+")
_EDIT = suggest.kubectl("edit configmap kubeadm-config -n kube-system")


class KeyAlgorithm(StrEnum):
    """The values of `encryptionAlgorithm`."""

    RSA_2048 = "RSA-2048"
    RSA_3072 = "RSA-3072"
    RSA_4096 = "RSA-4096"
    ECDSA_P256 = "ECDSA-P256"
    ECDSA_P384 = "ECDSA-P384"


class IssuingPolicy(msgspec.Struct, frozen=True, kw_only=True):
    """The settings that differ from kubeadm's defaults.

    kubeadm stores its defaults in the ConfigMap too, so a default is no reason to shorten a certificate or weaken a key
    that was made by hand.
    """

    validity_s: float | None = None
    ca_validity_s: float | None = None
    algorithm: KeyAlgorithm | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateSettings:
    """The part of a ClusterConfiguration that concerns certificates."""

    policy: IssuingPolicy = IssuingPolicy()  # noqa: RUF009  frozen
    api_server_names: tuple[str, ...] = ()
    etcd_server_names: tuple[str, ...] = ()
    etcd_peer_names: tuple[str, ...] = ()
    invalid_names: tuple[str, ...] = ()  # kubeadm ignores these, too


class _ApiServer(msgspec.Struct):
    names: list[str] | None = msgspec.field(default=None, name="certSANs")


class _LocalEtcd(msgspec.Struct):
    server_names: list[str] | None = msgspec.field(default=None, name="serverCertSANs")
    peer_names: list[str] | None = msgspec.field(default=None, name="peerCertSANs")


class _Etcd(msgspec.Struct):
    local: _LocalEtcd | None = None


class _ClusterConfiguration(msgspec.Struct, rename="camel"):
    api_server: _ApiServer | None = None
    etcd: _Etcd | None = None
    control_plane_endpoint: str | None = None
    certificate_validity_period: str | None = None
    ca_certificate_validity_period: str | None = None
    encryption_algorithm: str | None = None


def parse_settings(text: str) -> CertificateSettings:
    """Parse a ClusterConfiguration. An empty text has kubeadm's defaults.

    Raises:
        FactUnreadable: The text, or one of these settings, is not valid.
    """
    try:
        config = convert(yaml.safe_load(text) or {}, _ClusterConfiguration)
        algorithm = KeyAlgorithm(config.encryption_algorithm or KeyAlgorithm.RSA_2048)
    except yaml.YAMLError as err:
        raise FactUnreadable("it is not valid YAML", remedy=_EDIT) from err
    except (msgspec.ValidationError, ValueError) as err:
        raise FactUnreadable(str(err), remedy=_EDIT) from err
    policy = IssuingPolicy(
        validity_s=_non_default_period_s(config.certificate_validity_period, YEAR_S),
        ca_validity_s=_non_default_period_s(config.ca_certificate_validity_period, CA_VALIDITY_S),
        algorithm=None if algorithm is KeyAlgorithm.RSA_2048 else algorithm,
    )
    etcd = (config.etcd or _Etcd()).local or _LocalEtcd()
    api_server_names = (config.api_server or _ApiServer()).names or []
    if config.control_plane_endpoint:
        api_server_names.append(_host_of(config.control_plane_endpoint))
    etcd_server_names = etcd.server_names or []
    etcd_peer_names = etcd.peer_names or []
    all_names = (*api_server_names, *etcd_server_names, *etcd_peer_names)
    return CertificateSettings(
        policy=policy,
        api_server_names=_valid_names(api_server_names),
        etcd_server_names=_valid_names(etcd_server_names),
        etcd_peer_names=_valid_names(etcd_peer_names),
        invalid_names=tuple(name for name in all_names if not _normalized(name)),
    )


def missing_names(host: HostCertificates, settings: CertificateSettings) -> dict[str, tuple[str, ...]]:
    """Map the path of each server certificate to the configured names and advertised addresses that it lacks."""
    api_server = host.static_pod_flags.get("kube-apiserver", {})
    etcd = host.static_pod_flags.get("etcd", {})
    # Source: kind's `entrypoint` puts a node's new address into the manifests, but not into etcd's certificates.
    client_hosts = _hosts_of(etcd.get("advertise-client-urls", ""))
    peer_hosts = _hosts_of(etcd.get("initial-advertise-peer-urls", ""))
    required = (
        (api_server.get("tls-cert-file"), (*settings.api_server_names, api_server.get("advertise-address", ""))),
        (etcd.get("cert-file"), (*settings.etcd_server_names, *client_hosts)),
        (etcd.get("peer-cert-file"), (*settings.etcd_peer_names, *peer_hosts)),
    )
    missing: dict[str, tuple[str, ...]] = {}
    for path, wanted in required:
        if path and (file := host.file(path)):
            certificate = file.first  # the rest of the file is its chain
            absent = [name for name in _valid_names(wanted) if name not in certificate.alternative_names]
            if absent:  # several flags may point to one file, so its names add up
                missing[file.path] = _valid_names([*missing.get(file.path, ()), *absent])
    return missing


def _non_default_period_s(text: str | None, default_s: float) -> float | None:
    """Return the seconds of a validity period; None if it is kubeadm's default."""
    if not text:
        return None
    seconds = parse_duration(text) if _GO_DURATION.fullmatch(text) else None
    if not seconds:
        raise FactUnreadable(f'"{text}" is not a validity period such as 2160h', remedy=_EDIT)
    return None if seconds == default_s else seconds


def _hosts_of(urls: str) -> list[str]:
    return [_host_of(url) for url in urls.split(",")]


def _host_of(endpoint: str) -> str:
    """Return the host of a URL or of `HOST[:PORT]`; the text itself if it has another form, such as a bare IPv6."""
    return split_url(endpoint)[0] or endpoint


def _valid_names(names: Iterable[str]) -> tuple[str, ...]:
    """Normalize the names, and drop invalid ones and duplicates."""
    return tuple(dict.fromkeys(filter(None, map(_normalized, names))))


def _normalized(name: str) -> str:
    """Return a name in the form of `PemCertificate.alternative_names`; "" if it is not a valid SAN."""
    try:
        return str(ipaddress.ip_address(name))
    except ValueError:
        return name.lower() if _DNS_NAME.fullmatch(name.lower()) else ""
