"""A binary is asked for its version only once, until it changes."""

import os
import subprocess
from pathlib import Path

import pytest

from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.sections import remembered_arguments, sections

PACKAGE = Path(queries.__file__).parents[2]
SCRIPT = '. ./cluster/facts/binary_version.sh; known_versions=$2; heading version; report_version "$1" --version'
LARGE = 11 * 2**20


def install(binary, version, size):
    staged = binary.with_suffix(".new")
    staged.write_text(f'#!/bin/sh\necho started >> "$0.log"\necho Kubernetes {version}\nexit\n')
    os.truncate(staged, size)
    staged.chmod(0o755)
    staged.replace(binary)


def report(binary, earlier_answer=""):
    argv = ["sh", "-uc", SCRIPT, "sh", binary, "\n".join(remembered_arguments(earlier_answer))]
    return subprocess.run(argv, cwd=PACKAGE, capture_output=True, text=True, check=True).stdout


@pytest.mark.parametrize(("size", "starts"), [(LARGE, 1), (100, 2)])
def test_a_binary_is_started_once_unless_it_may_be_a_wrapper(tmp_path, size, starts):
    binary = tmp_path / "kubelet"
    install(binary, "v1.33.4", size)

    answer = report(binary, report(binary))

    assert sections(answer).text("version") == "Kubernetes v1.33.4"
    assert binary.with_suffix(".log").read_text().count("started") == starts


def test_a_replaced_or_deleted_binary_is_noticed(tmp_path):
    binary = tmp_path / "kubelet"
    install(binary, "v1.33.4", LARGE)
    earlier = report(binary)

    install(binary, "v1.34.3", LARGE)
    assert sections(report(binary, earlier)).text("version") == "Kubernetes v1.34.3"
    binary.unlink()
    assert sections(report(binary, earlier)).text("version") == ""
