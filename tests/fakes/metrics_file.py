"""Read files of metrics as strictly as Prometheus does."""

import re

import msgspec

from orchestrator.commands.etcd.backup.metrics import CLUSTER_GAUGES, DESTINATION_GAUGES, PREFIX, Metrics

NAME = r"[a-zA-Z_:][a-zA-Z0-9_:]*"
LABELS = r'\{([a-zA-Z_][a-zA-Z0-9_]*="(?:[^"\\\n]|\\[\\"n])*"(?:,[a-zA-Z_][a-zA-Z0-9_]*="(?:[^"\\\n]|\\[\\"n])*")*)\}'


def samples(text):
    """Parse Prometheus text strictly into (metric, labels as written) -> value."""
    found, reported, typed = {}, [], []
    assert not text or text.endswith("\n")
    for line in text.split("\n")[:-1]:
        if help_line := re.fullmatch(rf"# HELP ({NAME}) (.+)", line):
            assert help_line[1] not in reported, f"two helps: {line}"
            assert reported == typed
            reported.append(help_line[1])
        elif type_line := re.fullmatch(rf"# TYPE ({NAME}) gauge", line):
            typed.append(type_line[1])
            assert reported == typed, f"a type without a help before it: {line}"
        else:
            sample = re.fullmatch(rf"({NAME}){LABELS} (\S+)", line)
            assert sample, f"no sample: {line!r}"
            assert reported == typed
            assert sample[1] == typed[-1], f"apart from the others of its metric: {line}"
            assert (sample[1], sample[2]) not in found, f"twice: {line}"
            found[sample[1], sample[2]] = float(sample[3])
    assert {name for name, _ in found} == set(typed), "a metric without a sample"
    return found


def read_backups(path):
    """What a metrics file says of the backups of each cluster."""
    found = {}
    cluster_fields = {name: field for name, field, _ in CLUSTER_GAUGES}
    copy_fields = {name: field for name, field, _ in DESTINATION_GAUGES}
    for (name, labels), value in samples(path.read_text()).items():
        value = int(value) if value.is_integer() else value  # noqa: PLW2901  1.0 is no boolean
        parts = re.fullmatch(r'cluster="(.*?)"(?:,destination="(.*?)")?(?:,ca="(\w+)")?', labels)
        cluster, destination, ca = parts.groups()
        of_cluster, copies = found.setdefault((cluster, ca or ""), ({}, {}))
        if destination is None:
            of_cluster[cluster_fields[name.removeprefix(PREFIX)]] = value
        else:
            copies.setdefault(destination, {})[copy_fields[name.removeprefix(PREFIX)]] = value
    return [
        msgspec.convert(
            {
                "cluster": cluster,
                "ca_sha256": ca,
                **fields,
                "copies": [{"destination": url, **copy} for url, copy in copies.items()],
            },
            Metrics,
            strict=False,
        )
        for (cluster, ca), (fields, copies) in found.items()
    ]
