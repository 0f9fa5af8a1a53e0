"""Passphrases, passwords and one-time codes of the operator. They are kept in memory only.

Each answer is cached under the text of its prompt, such as `sudo password for admin`, so that the operator types it
once for all hosts. A caller gets it with `ask_once`, tries it, and reports the result with `mark_accepted` or
`reject`.
"""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager

#: Attempts for each prompt.
TRIES = 3


class Secrets:
    """Asks the operator for secrets. Threads that need the same secret wait for one prompt.

    `ask` shows a prompt, and reads a line without echo; None without a terminal.
    """

    def __init__(self, ask: Callable[[str], str] | None = None) -> None:
        self._ask = ask
        self._answers: dict[str, str] = {}
        self._shown: set[str] = set()
        self._rejections: Counter[str] = Counter()
        self._accepted: set[str] = set()
        self._mutex = threading.Lock()
        self._one_host_at_a_time = threading.Lock()

    def __repr__(self) -> str:
        return f"Secrets({len(self._answers)})"

    @property
    def can_prompt(self) -> bool:
        """Whether someone can answer a prompt."""
        return self._ask is not None

    def ask_once(self, prompt: str) -> str | None:
        """Return the answer to a prompt, which is shown once; None if there is no answer."""
        with self._mutex:
            if prompt not in self._answers:
                if self._ask is None:
                    return None
                self._answers[prompt] = self._ask(prompt)
                self._shown.add(prompt)
            return self._answers[prompt] or None

    def ask_every_time(self, prompt: str) -> str:
        """Return a one-time code; "" without a terminal."""
        with self._mutex:
            return self._ask(prompt) if self._ask else ""

    def was_asked(self, prompt: str) -> bool:
        """Return whether the prompt was shown."""
        with self._mutex:
            return prompt in self._shown

    def mark_accepted(self, prompt: str) -> None:
        """Note that an answer was right on one host. If another host rejects it, the prompt is not shown again."""
        with self._mutex:
            self._accepted.add(prompt)

    def was_accepted(self, prompt: str) -> bool:
        with self._mutex:
            return prompt in self._accepted

    @contextmanager
    def checking(self, prompt: str) -> Iterator[None]:
        """Until a host accepts the answer, test it on one host at a time.

        A rejection before that is a typo. After that, it means that the host has its own password.
        """
        if self.was_accepted(prompt):
            yield
        else:
            with self._one_host_at_a_time:
                yield

    def reject(self, prompt: str, answer: str) -> bool:
        """Note that an answer was wrong, and return whether `ask_once` will have another one."""
        with self._mutex:
            rejected_by_other_thread = self._answers.get(prompt) != answer
            if rejected_by_other_thread:
                return True
            self._rejections[prompt] += 1
            if prompt in self._accepted:
                return False  # keep the answer for the hosts that accept it
            if self._rejections[prompt] >= TRIES:
                return False  # keep the wrong answer, so that the user is not asked again for each host
            del self._answers[prompt]  # makes `ask_once` prompt again
            return True
