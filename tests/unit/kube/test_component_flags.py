"""The flags of a component are read in every form that it accepts."""

import pytest

from orchestrator.kube.flags import join_flag_values, parse_flags


@pytest.mark.parametrize(
    ("words", "flags"),
    [
        (["etcd", "--a=1", "--b", "2", "-c=3"], (("a", "1"), ("b", "2"), ("c", "3"))),
        (["--a", "--b=", "--c", "-1"], (("a", "true"), ("b", ""), ("c", "-1"))),
        (["--a=x=y", "stray"], (("a", "x=y"),)),
    ],
)
def test_flags_in_every_form(words, flags):
    assert parse_flags(words) == flags


def test_only_a_value_that_follows_its_flag_is_joined():
    words = ["etcd", "--a", "1", "stray", "--b", "--c=3", "stray"]

    assert join_flag_values(words) == ("etcd", "--a=1", "stray", "--b", "--c=3", "stray")
