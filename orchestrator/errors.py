"""All errors that this tool raises on purpose, with their exit codes.

OrchestratorError                1  base class, never raised itself
├── BadUsage                     2  an argument or a setting is invalid; nothing was changed
├── FactUnreadable              10  a response has an unknown format; unknown never counts as "no"
├── HostError                   11  an operation on a host failed
│   ├── HostUnreachable         11  no connection, or it broke during an operation that can be repeated; retryable
│   ├── HostConnectionLost      11  the connection broke during a command; the command's result is unknown
│   ├── HostKeyUnknown          11  no known_hosts file has the host's key; nothing was sent to the host
│   ├── HostKeyChanged          11  the host's key differs from the known one, or is revoked; nothing was sent
│   ├── OtherMachine            11  the address of a node leads to another machine; nothing was run there
│   ├── HostAuthFailed          11  the SSH login or sudo was denied
│   ├── HostFileMissing         11  the file does not exist on the host
│   ├── HostLacks               11  the host does not allow commands, or lacks an SSH service such as SFTP
│   ├── CommandFailed           11  a command exited with an unexpected status
│   ├── CommandTimedOut         11  a command was killed after its timeout
│   └── CommandVanished         11  a detached command stopped without an exit status, such as in a reboot
├── ApiError                    12  a request to the Kubernetes API failed
│   ├── ApiUnreachable          12  no response, or the API server is not ready; retryable
│   ├── ApiThrottled            12  429: the API server is busy; retryable
│   ├── ApiConflict             12  409: the object was changed in the meantime; retryable
│   ├── ApiForbidden            12  403: a permission is missing
│   ├── ApiUnauthorized         12  401: the credentials are wrong or have expired
│   └── ApiNotFound             12  404
├── Refused                     20  a precondition blocks the step; the step changed nothing
│   ├── Abandoned               20  the run or its rollout was called off, and cannot be resumed
│   ├── Superseded              20  the cluster or a later run has overtaken a stored run
│   └── ManagedElsewhere        20  the cluster has to be upgraded with a tool other than kubeadm
├── Locked                      21  another run holds the cluster's lock
├── LeaseLost                   21  this run lost the cluster's lock, or cannot prove that it still has the lock
├── GoalNotReached              30  the step was applied, but did not reach its goal in time
├── BackupError                 40  a backup is missing, damaged, or could not be stored
│   ├── SnapshotInvalid         40  the file is not a complete snapshot, not the recorded one, or cannot be decrypted
│   └── StoreError              40  a backup destination could not be read or written
└── Interrupted                130  the user or a signal stopped the run
    └── Paused                   4  the run stopped where it was told to stop; all earlier steps are finished
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar

from orchestrator.messages.suggest import Suggestion
from orchestrator.messages.text import without_passwords


@dataclass(frozen=True, slots=True)
class ResumeHint:
    """A hint that leads to resuming the run. Use it for an error after which a restore may be undone automatically."""

    fix: str  # what to do first, such as `fix that on cp-1`. Only this still applies after an undo
    then: str = "resume"

    def __str__(self) -> str:
        return f"{self.fix}, then {self.then}"


class OrchestratorError(Exception):
    """A failure with instructions for the operator.

    Never wrap an error in another class, or its exit code is lost. Add context with `add_note`. Passwords in URLs
    are masked in the message, because tools such as apt quote them.
    """

    exit_code: ClassVar[int] = 1
    retryable: ClassVar[bool] = False
    run: str = ""  # the run that this error stopped, which can be resumed or undone; "" if there is none

    def __init__(self, message: str, *, remedy: str | Suggestion | ResumeHint, with_flags: Sequence[str] = ()) -> None:
        super().__init__(without_passwords(message))
        self.remedy = str(remedy)  # the hint: an instruction or a command to paste; never empty
        #: If the hint leads to resuming the run: what to do before that. Otherwise "".
        self.fix = remedy.fix if isinstance(remedy, ResumeHint) else ""
        #: Flags that would let the command continue, such as `--force`. The typed command is printed with them.
        self.with_flags = tuple(with_flags)

    def __reduce__(self) -> tuple[object, ...]:
        return (_unpickle, (type(self), str(self), dict(self.__dict__)))


def _unpickle(kind: type[OrchestratorError], message: str, state: dict[str, object]) -> OrchestratorError:
    err = kind.__new__(kind)
    Exception.__init__(err, message)
    err.__dict__.update(state)
    return err


def describe_error(err: BaseException) -> str:
    """Return the message for logs and journals. For an unexpected error, which may quote secrets, only its class."""
    return str(err) if isinstance(err, OrchestratorError) else type(err).__name__


class BadUsage(OrchestratorError):
    """An argument or a setting is invalid."""

    exit_code = 2


class FactUnreadable(OrchestratorError):
    """A response has an unknown format."""

    exit_code = 10


class HostError(OrchestratorError):
    """An operation on a host failed."""

    exit_code = 11


class HostUnreachable(HostError):
    """The host cannot be reached."""

    retryable = True


class HostConnectionLost(HostError):
    """The connection broke during a command that must not be repeated without checking the host."""


class HostKeyUnknown(HostError):
    """The host's key is not known."""


class HostKeyChanged(HostError):
    """The host's key has changed."""


class OtherMachine(HostError):
    """The address of a node leads to another machine."""


class HostAuthFailed(HostError):
    """The SSH login or sudo was denied."""


class HostFileMissing(HostError):
    """The file does not exist on the host."""


class HostLacks(HostError):
    """The host does not offer what is needed."""


class CommandFailed(HostError):
    """A command exited with an unexpected status."""

    def __init__(self, message: str, *, remedy: str | Suggestion | ResumeHint, rc: int = 1) -> None:
        super().__init__(message, remedy=remedy)
        self.rc = rc  # 128 plus the signal's number if a signal killed the command


class CommandTimedOut(HostError):
    """A command was killed after its timeout."""


class CommandVanished(HostError):
    """A detached command stopped without an exit status."""


class ApiError(OrchestratorError):
    """A request to the Kubernetes API failed."""

    exit_code = 12

    def __init__(
        self,
        message: str,
        *,
        remedy: str | Suggestion,
        status: int | None = None,
        reason: str = "",
        retry_after_s: float | None = None,
        timed_out: bool = False,
    ) -> None:
        super().__init__(message, remedy=remedy)
        self.status = status  # the HTTP status; None if there was no response
        self.reason = reason  # the `reason` of the API's Status object; "" if there was none
        self.retry_after_s = retry_after_s  # from the header `Retry-After`
        self.timed_out = timed_out  # the connection was open, but no response arrived in time


class ApiUnreachable(ApiError):
    """No response, a response from a gateway, or the API server is not ready."""

    retryable = True


class ApiThrottled(ApiError):
    """429 by API priority and fairness, or by the server's own limits."""

    retryable = True


class ApiConflict(ApiError):
    """409: the object, or another one that the server had to change with it, was changed in the meantime."""

    retryable = True


class ApiForbidden(ApiError):
    """403, unless it is temporary."""


class ApiUnauthorized(ApiError):
    """401."""


class ApiNotFound(ApiError):
    """404."""


class Refused(OrchestratorError):
    """A precondition blocks the step."""

    exit_code = 20


class Abandoned(Refused):
    """The operator has called off the run or its rollout, so it cannot be resumed."""


class Superseded(Refused):
    """The cluster or a later run has overtaken a run, which can only be cleaned up."""


class ManagedElsewhere(Refused):
    """The cluster has to be upgraded with a tool other than kubeadm."""


class Locked(OrchestratorError):
    """Another run holds the cluster's lock."""

    exit_code = 21


class LeaseLost(OrchestratorError):
    """This run lost the cluster's lock."""

    exit_code = 21
    api_was_down: bool = False  # no API server responded. No other run is known to hold the lock


class GoalNotReached(OrchestratorError):
    """The step did not reach its goal in time."""

    exit_code = 30


class BackupError(OrchestratorError):
    """A backup is missing, damaged, or could not be stored."""

    exit_code = 40


class SnapshotInvalid(BackupError):
    """The snapshot cannot be used."""


class StoreError(BackupError):
    """A backup destination could not be read or written."""


class Interrupted(OrchestratorError):
    """The user or a signal stopped the run."""

    exit_code = 130


class Paused(Interrupted):
    """The run stopped where it was told to stop."""

    exit_code = 4
