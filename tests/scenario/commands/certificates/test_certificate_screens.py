"""The main screens of the certificate commands, at 80 columns."""

import re

import pytest

from tests.fakes.screens import stable
from tests.fakes.terminal import ROWS, on_terminal
from tests.scenario.commands.certificates.checks import RENEW, REPLACE, with_web


def shown(operate, cluster, *words):
    run = operate(cluster)
    kubeconfig = re.escape(str(run.kubeconfig.resolve()))
    text = on_terminal(*words, make_app=run.app(), typed="n\n").text
    # The length of the temporary path decides where this line is wrapped.
    text = re.sub(rf"\s+{kubeconfig}\s+(\(.*?\))", lambda m: f" FILE {' '.join(m[1].split())}", text, flags=re.DOTALL)
    return re.sub(r"\d{4}-\d\d-\d\d", "YYYY-MM-DD", text)


def test_list(operate, screen):
    assert shown(operate, with_web(1), "certificates") == screen


@pytest.mark.parametrize("command", ["renew", "replace-ca"])
def test_confirmation(operate, screen, command):
    text = shown(operate, with_web(1), "certificates", command)

    assert text == screen
    assert len(text.splitlines()) < ROWS


@pytest.mark.slow
def test_last_lines(operate, screen):
    run = operate(with_web())

    assert stable("\n".join(run(*words).out for words in (RENEW, (*REPLACE, "--keep-old"), REPLACE))) == screen
