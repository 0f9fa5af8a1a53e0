"""Find the credentials and settings for S3 as the AWS CLI does, with its library. botocore is slow to import."""

from __future__ import annotations

import codecs
import contextlib
import functools
import os
import shlex
import threading
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

import botocore
import botocore.session
from botocore import exceptions
from botocore.config import Config
from botocore.credentials import EnvProvider

from orchestrator.errors import StoreError
from orchestrator.maintenance.backups.store.destinations.object_errors import CREDENTIALS, MAX_MESSAGE
from orchestrator.messages.text import names, printable_line

if TYPE_CHECKING:
    from obstore.store import S3Credential

#: botocore's setting -> its name in a profile, its variables and its default. The first two are read as by version 2 of
#: the AWS CLI. The others keep obstore's variable and its retries working.
_SETTINGS = {
    "profile": (None, ("AWS_PROFILE", "AWS_DEFAULT_PROFILE"), None),
    "region": ("region", ("AWS_REGION", "AWS_DEFAULT_REGION"), "us-east-1"),
    "ec2_metadata_service_endpoint": (
        "ec2_metadata_service_endpoint",
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "AWS_METADATA_ENDPOINT"),
        None,
    ),
    "metadata_service_num_attempts": ("metadata_service_num_attempts", ("AWS_METADATA_SERVICE_NUM_ATTEMPTS",), 3),
}
_TOKEN_VARIABLES = ["AWS_SESSION_TOKEN", "AWS_SECURITY_TOKEN", "AWS_TOKEN"]
#: With one of these, no profile is needed.
_CREDENTIAL_VARIABLES = (
    "AWS_ACCESS_KEY_ID",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_SKIP_SIGNATURE",
)
#: botocore's name for a source of credentials -> ours. All others are in a profile.
_SOURCES = {
    "env": "the key in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
    "iam-role": "the instance's role",
    "container-role": "the container's role",
}
#: For STS and SSO. By default, botocore would wait five minutes for a server that does not respond.
_CLIENT_LIMITS = Config(connect_timeout=5, read_timeout=12, retries={"total_max_attempts": 3, "mode": "standard"})
_NO_SETTINGS, _NO_CREDENTIALS = "cannot read the AWS settings", "cannot get credentials"
#: Sessions are not thread-safe. Source: boto3 documentation, "Multithreading or multiprocessing with sessions".
_lock = threading.RLock()


class AwsProfile:
    """The settings for one destination, and a credential provider for obstore.

    obstore's `Boto3CredentialProvider` needs boto3, and keeps credentials for 25 minutes even if they expire earlier.
    """

    def __init__(self, url: str, name: str, region: str) -> None:
        """Read the settings. `name` and `region` are from the URL, and may be empty."""
        self._url = url
        self.name = name or os.environ.get("AWS_PROFILE") or os.environ.get("AWS_DEFAULT_PROFILE") or "default"
        self._prefers_environment = not name
        self._credentials: Any = None
        self.credential_error: StoreError | None = None  # of the last call, which obstore reports only as text
        environment = frozenset(item for item in os.environ.copy().items() if item[0].startswith(("AWS_", "HOME")))
        with _lock, self._as_store_error(_NO_SETTINGS):
            self._session = _session(name, region, environment)
            setting = self._session.get_config_variable
            self.region: str = setting("region").strip()
            self.ca_bundle: str = setting("ca_bundle") or ""
            self.sends_checksums: bool = setting("request_checksum_calculation").strip().lower() != "when_required"
            self.ignores_endpoints = bool(setting("ignore_configured_endpoint_urls"))

    @property
    def credential_source(self) -> str:
        """Where the credentials are from, for hints."""
        method = self._credentials.method if self._credentials else ""
        if method == "assume-role-with-web-identity" and self._uses_web_identity:
            return "the role in AWS_ROLE_ARN"
        return _SOURCES.get(method, f"the credentials of profile {self.name}")

    def endpoint(self) -> str:
        """Return the endpoint that the profile has for S3, or ""."""
        with _lock, self._as_store_error(_NO_SETTINGS):
            if not {"endpoint_url", "services"} & self._session.get_scoped_config().keys():
                return ""
            configured = self._client_endpoint(ignore_configured=False)  # only a client tells which one applies
            return "" if configured == self._client_endpoint(ignore_configured=True) else configured

    def __call__(self) -> S3Credential:
        """Return valid credentials. They are marked as expired, so that botocore decides when to refresh them."""
        self.credential_error = None
        try:
            with _lock, self._as_store_error(_NO_CREDENTIALS):
                self._credentials = self._credentials or self._find_credentials()
                frozen = self._credentials.get_frozen_credentials()
                # A file with CRLF, or a Secret made with `echo`, leaves a line break in a variable.
                key, secret, token = (
                    (value or "").strip() for value in (frozen.access_key, frozen.secret_key, frozen.token)
                )
                if not (key + token).isprintable():  # obstore would panic
                    raise ValueError("the access key or the session token contains a control character")
        except StoreError as err:
            self.credential_error = err
            raise
        return {
            "access_key_id": key,
            "secret_access_key": secret,
            "token": token or None,
            "expires_at": datetime.now(UTC),
        }

    @property
    def _uses_keys_of_environment(self) -> bool:
        return self._prefers_environment and bool(os.environ.get("AWS_ACCESS_KEY_ID"))

    @property
    def _uses_web_identity(self) -> bool:
        has_token = self._prefers_environment and bool(os.environ.get("AWS_WEB_IDENTITY_TOKEN_FILE"))
        return has_token and not self._uses_keys_of_environment

    def _client_endpoint(self, *, ignore_configured: bool) -> str:
        config = Config(signature_version=botocore.UNSIGNED, ignore_configured_endpoint_urls=ignore_configured)
        with contextlib.closing(self._session.create_client("s3", "us-east-1", config=config)) as client:
            return str(client.meta.endpoint_url)

    def _find_credentials(self) -> Any:
        if self._uses_keys_of_environment:
            return EnvProvider(mapping={"token": _TOKEN_VARIABLES}).load()
        if self._uses_web_identity and not os.environ.get("AWS_ENDPOINT_URL_STS"):
            # In a pod, AWS_ENDPOINT_URL names the store, such as a VPC endpoint of S3, which cannot issue credentials.
            self._session.set_default_client_config(_CLIENT_LIMITS.merge(Config(ignore_configured_endpoint_urls=True)))
        credentials = self._session.get_credentials()
        if credentials is None:
            places = "the environment, profile" if self._prefers_environment else "profile"
            raise StoreError(
                f"{self._url}: no credentials found in {places} {self.name} or the instance metadata",
                remedy=CREDENTIALS["s3"] if self._prefers_environment else self._aws("configure"),
            )
        if credentials.method == "assume-role" and self._needs_mfa():  # the progress display would hide the prompt
            raise StoreError(
                f"{self._url}: profile {self.name} needs an MFA code",
                remedy=f'run `eval "$({self._aws("configure export-credentials --format env")})"`, '
                "and select the profile with AWS_PROFILE instead of profile=",
            )
        return credentials

    def _needs_mfa(self) -> bool:
        profiles = dict(self._session.full_config["profiles"])
        name = self.name
        while "role_arn" in (profile := profiles.pop(name, {})):
            if "mfa_serial" in profile:
                return True
            name = profile.get("source_profile", "")
        return False

    def _aws(self, command: str) -> str:
        return f"aws {command} --profile {shlex.quote(self.name)}"

    @contextlib.contextmanager
    def _as_store_error(self, problem: str) -> Iterator[None]:
        try:
            yield
        except StoreError:
            raise
        except exceptions.ConfigParseError as err:  # its cause quotes the line, which may be a secret
            why, remedy = _explain_invalid_file(Path(err.kwargs["path"]))
            raise StoreError(f"{self._url}: {problem}: {why}", remedy=remedy) from None
        except Exception as err:  # noqa: BLE001  botocore passes on whatever a file or a `credential_process` causes
            why = printable_line(str(err))[:MAX_MESSAGE]
            raise StoreError(f"{self._url}: {problem}: {why}", remedy=self._hint(problem, err)) from None

    def _hint(self, problem: str, err: Exception) -> str:
        if isinstance(err, exceptions.ProfileNotFound):
            known = sorted(botocore.session.Session().available_profiles)
            alternative = f"use one of {names(known)}" if known else "run this command as the user who has it"
            return f"add the profile to ~/.aws/config, or {alternative}"
        if isinstance(err, exceptions.SSOError | exceptions.TokenRetrievalError):
            return self._aws("sso login")
        if isinstance(err, exceptions.MissingDependencyException):  # the sessions of `aws login` need awscrt
            return f"use another profile with `credential_process = {self._aws('configure export-credentials')}`"
        if self._uses_keys_of_environment and problem == _NO_CREDENTIALS:
            return f"check {_SOURCES['env']}"
        if self._uses_web_identity and problem == _NO_CREDENTIALS:
            return "check AWS_ROLE_ARN, AWS_WEB_IDENTITY_TOKEN_FILE and the role's trust policy"
        return f"check profile {self.name} in ~/.aws/config and ~/.aws/credentials"


def _explain_invalid_file(path: Path) -> tuple[str, str]:
    if path.read_bytes().startswith((codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return f"{path} starts with a byte order mark", "save it as UTF-8 without a BOM"
    return f"cannot parse {path}", "use only [SECTION] and NAME = VALUE lines, and do not repeat a section or a name"


@functools.cache
def _session(name: str, region: str, environment: frozenset[tuple[str, str]]) -> Any:
    """Return a session. A run opens a destination many times, but should assume a role or ask a vault only once."""
    variables = {variable for variable, value in environment if value}
    settings = {
        setting: (key, [each for each in candidates if each in variables], default, type(default) if default else None)
        for setting, (key, candidates, default) in _SETTINGS.items()
    }
    session = botocore.session.Session(settings, profile=name or None)
    try:
        session.get_scoped_config()
    except exceptions.ProfileNotFound, exceptions.ConfigParseError:
        if name or variables.isdisjoint(_CREDENTIAL_VARIABLES):
            raise
        session = botocore.session.Session(settings | {"profile": (None, None, None, None)})
        session.set_config_variable("config_file", os.devnull)
        session.set_config_variable("credentials_file", os.devnull)
    if region:
        session.set_config_variable("region", region)
    session.set_default_client_config(_CLIENT_LIMITS)
    return session
