"""The step that puts a key of the package repository into a host's keyring.

apt refuses a repository whose signing key is expired or unknown, so this runs before the upgrade downloads packages.
"""

from __future__ import annotations

import base64

from orchestrator.cluster.commands import run_command
from orchestrator.cluster.facts.openpgp import PgpKey, can_read_keys, is_armored, keyring, parse_keys
from orchestrator.cluster.facts.sections import define, sections
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.plan import (
    Blocked,
    Decision,
    Done,
    History,
    Needed,
    Step,
    StepFacts,
    StepParams,
)
from orchestrator.errors import Refused
from orchestrator.shell import invocation, script

READ_KEYS = define("keys", script(__file__, "read_keys.sh"), 60.0)
WRITE_KEYS = script(__file__, "write_keys.sh")


class RenewSigningKey(Converge):
    """Replace a key with its renewed copy, or add a new one. The file's other keys and its format are kept."""

    name = "packages.key"
    label = "renew signing key"

    class Params(StepParams, frozen=True):
        """A public key that was verified or accepted while the plan was made."""

        path: str  # the keyring, or the source file with embedded keys
        key: str  # in base64

        @property
        def parsed(self) -> PgpKey:
            """The key."""
            return parse_keys(base64.b64decode(self.key))[0]

    class Facts(StepFacts, frozen=True, kw_only=True):
        readable: bool
        renewed: bool  # the keyring has the key with its new expiry date

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        if not can_read_keys():
            raise Refused(
                "signing keys cannot be read: pysequoia is not installed",
                remedy="install it into orchestrator's environment, then resume; on an Intel Mac, that needs Rust",
            )
        parts = sections(reader.ask(step.node, READ_KEYS, step.params.path))
        key = step.params.parsed
        content = base64.b64decode(parts.text("key"))
        keys = parse_keys(content)
        file_exists = "key" in parts
        is_empty = not content
        return self.Facts(
            readable=file_exists and (is_empty or bool(keys)),
            renewed=any(each.fingerprint == key.fingerprint and each.expires >= key.expires for each in keys),
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        path = step.params.path
        fingerprint = step.params.parsed.fingerprint
        if not facts.readable:
            return Blocked(f"{step.node}: {path} is missing or is not a keyring", "restore it, or start a new upgrade")
        return Done(f"{path} has the key") if facts.renewed else Needed(f"{fingerprint} for {path}")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        path = step.params.path
        key = step.params.parsed
        content = base64.b64decode(sections(writer.ask(step.node, READ_KEYS, path)).text("key"))
        keys = parse_keys(content)
        others = [each for each in keys if each.fingerprint != key.fingerprint]
        for existing in keys:
            if existing.fingerprint == key.fingerprint:
                key = key.merged(existing)
        # Source: apt-secure(8): the name of a file with ASCII armor ends with `.asc`.
        renewed = keyring([*others, key], armored=is_armored(content) or path.endswith(".asc"))
        run.guard()
        argv = invocation(WRITE_KEYS, path=path)
        remedy = f"make {path} writable on {step.node}, then resume the run"
        run_command(writer, step.node, argv, timeout_s=60.0, stdin=renewed, remedy=remedy, repeatable=False)
