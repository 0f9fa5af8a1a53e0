"""The messages in log lines of Kubernetes components."""

import pytest

from orchestrator.kube.klog import log_message


@pytest.mark.parametrize(
    ("line", "message"),
    [
        (r'E1226 17:03:11.464860    7430 run.go:72] "command failed" err="no file \"/a\": gone"', 'no file "/a": gone'),
        ("F1226 17:03:11.464860 7 server.go:9] swap is on\n", "swap is on"),
        ("Error: unknown flag: --old", "Error: unknown flag: --old"),
    ],
)
def test_message_is_the_same_after_each_restart(line, message):
    assert log_message(line) == message
