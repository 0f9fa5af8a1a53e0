"""Whether a host needs a reboot, by its answer."""

import pytest

from orchestrator.cluster.facts.reboot import RebootNeed, parse_reboot


@pytest.mark.parametrize(
    ("answer", "reboot"),
    [
        ("@@required\n", RebootNeed(required=True)),
        ("@@required\n libc6\n linux-image-6.1\n", RebootNeed(required=True, packages=("libc6", "linux-image-6.1"))),
        ("@@current\n", RebootNeed(required=False)),
        ("@@unknown\n the rpmdb cannot be opened\n", RebootNeed(required=None, unknown="the rpmdb cannot be opened")),
        ("", RebootNeed(required=None, unknown="no response")),
    ],
)
def test_only_a_host_that_says_so_needs_no_reboot(answer, reboot):
    assert parse_reboot(answer) == reboot
