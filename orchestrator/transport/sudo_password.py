"""Ask for sudo's password: once for all hosts, and again for a host that has a different one."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from orchestrator.errors import HostAuthFailed
from orchestrator.transport.secrets import Secrets


@dataclass(frozen=True, slots=True)
class SudoPassword:
    """The sudo password of one user on one host."""

    host: str
    user: str
    secrets: Secrets  # keeps the answer to each prompt, for all hosts
    test_on_host: Callable[[str], str | None]  # returns sudo's message for a rejected password, or else None

    def current(self) -> str:
        """Return the host's own password if it has one, or else the shared one."""
        return self._password(self._host_prompt if self._has_own_password else self._shared_prompt)

    def ask_until_accepted(self) -> None:
        """Try the password that all hosts share. If that only works on other hosts, ask for this host's own."""
        if not self._has_own_password:
            rejection = self._try_passwords(self._shared_prompt)
            if rejection is None:
                return
            works_on_another_host = self.secrets.was_accepted(self._shared_prompt)
            if not works_on_another_host:
                raise rejection
            self.secrets.ask_once(self._host_prompt)  # ask before the test, which makes other hosts wait
        if rejection := self._try_passwords(self._host_prompt):
            raise rejection

    def _try_passwords(self, prompt: str) -> HostAuthFailed | None:
        """Test the answers to a prompt until one works. Return sudo's error if the user runs out of attempts."""
        while True:
            with self.secrets.checking(prompt):
                password = self._password(prompt)
                message = self.test_on_host(password)
                if message is None:
                    self.secrets.mark_accepted(prompt)
                    return None
            can_ask_again = self.secrets.reject(prompt, password)
            if not can_ask_again:
                return sudo_error(self.host, self.user, message)

    @property
    def _shared_prompt(self) -> str:
        return f"sudo password for {self.user}"

    @property
    def _host_prompt(self) -> str:
        return f"sudo password for {self.user} on {self.host}"

    @property
    def _has_own_password(self) -> bool:
        return self.secrets.was_asked(self._host_prompt)

    def _password(self, prompt: str) -> str:
        if password := self.secrets.ask_once(prompt):
            return password
        if self.secrets.can_prompt:
            raise HostAuthFailed(
                f"{self.host}: sudo needs a password for {self.user}, but none was entered",
                remedy=f"try again and enter the password, or give {self.user} passwordless sudo",
            )
        raise HostAuthFailed(
            f"{self.host}: sudo needs a password for {self.user}, and there is no terminal to ask for it",
            remedy=f"run this command in a terminal, or give {self.user} passwordless sudo",
        )


def sudo_error(host: str, user: str, message: str) -> HostAuthFailed:
    """Return the error for a message of sudo. The login shell may have printed something before."""
    lines = [line for line in message.splitlines() if line.strip()] or ["no message"]
    why = next((line for line in reversed(lines) if "sudo" in line), lines[-1])
    return HostAuthFailed(
        f"{host}: sudo failed for {user}: {why[:256]}", remedy=f"check the password, and `sudo -l` on {host}"
    )
