"""Several commands share one metrics file."""

from orchestrator.output.prometheus import gauge, merge

ONE, OTHER = {"command": "drain"}, {"command": 'play "{a} b"'}


def test_only_the_same_metric_with_the_same_labels_is_replaced():
    before = gauge("run_ok", "Well.", [(ONE, 1), (OTHER, 1)]) + gauge("keys", "Keys {live}.", [({"cluster": "a"}, 2.5)])

    merged = merge(before, gauge("run_ok", "Well.", [(OTHER, 0)]) + gauge("run_code", "Code.", [(OTHER, 11)]))

    assert merged == (
        gauge("run_ok", "Well.", [(ONE, 1), (OTHER, 0)])
        + gauge("keys", "Keys {live}.", [({"cluster": "a"}, 2.5)])
        + gauge("run_code", "Code.", [(OTHER, 11)])
    )


def test_damaged_lines_are_left_out_and_help_comes_first():
    whole = gauge("run_ok", "Well.", [(ONE, 1), (OTHER, 0)])
    damaged = (
        'run_ok{command="drain"} 1\nrun_ok{command="dr 1\nno metric\nrun_ok{command="x"} many\nrun_ok{command="cut"} 1'
    )

    assert merge(damaged, gauge("run_ok", "Well.", [(OTHER, 0)])) == whole


def test_a_metric_can_be_left_out_and_its_help_goes_with_the_last_of_its_lines():
    both = gauge("run_ok", "Well.", [(ONE, 1), (OTHER, 1)])

    assert merge(both, "", without=['run_ok{command="drain"}']) == gauge("run_ok", "Well.", [(OTHER, 1)])
    assert merge(gauge("run_ok", "Well.", [(ONE, 1)]), "", without=['run_ok{command="drain"}']) == ""


def test_sample_without_labels_survives_a_merge():
    assert merge("", gauge("run_ok", "Well.", [({}, 0)])).endswith("\nrun_ok 0\n")


def test_samples_with_malformed_numbers_are_dropped():
    valid = "a 1e+20\nb 2.5e-07\nc 3\n"

    assert merge(f"{valid}d 1.2.3\ne 1e\n", "") == valid
