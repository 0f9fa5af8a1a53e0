"""Find the cause of a failed image pull in the output of kubeadm, crictl or ctr. Pure."""

from __future__ import annotations

import re

from orchestrator.messages.text import without_passwords

#: Each layer repeats the image before the error of the next one. Source: containerd, `pull.go` and `image_pull.go`.
_INNERMOST = re.compile(r'.*failed to (?:pull and unpack image|resolve reference) "([^"]+)": (.*)')


def pull_error(stderr: bytes) -> str:
    """Return the last error as `cannot pull IMAGE: CAUSE`; "" if no pull has failed."""
    text = stderr.decode(errors="replace").replace('\\"', '"')  # crictl quotes its message
    failures = [match for line in text.splitlines() if (match := _INNERMOST.match(line))]
    if not failures:
        return ""
    image, cause = failures[-1].groups()
    cause = cause.removeprefix("failed to do request: ").rstrip('"')
    return without_passwords(f"cannot pull {image}: {cause}")
