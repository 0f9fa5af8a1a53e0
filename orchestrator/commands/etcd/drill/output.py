"""The result of `etcd drill` as text. A drill tests a snapshot by restoring it into a temporary etcd."""

from __future__ import annotations

from orchestrator.maintenance.backups.drill.schema import DrillResult
from orchestrator.output.text import columns, count


def drill(result: DrillResult) -> str:
    if result.inconclusive and not result.api_server:  # nothing was measured
        headline = f"Test restore of {result.snapshot} on {result.where} COULD NOT RUN."
        return "\n".join([headline, *(f"  PROBLEM       {text}" for text in result.wrong)])
    counts = [(name, str(number)) for name, number in result.counts.items()]
    # The hash of the restored keys is compared with that of the member from which the snapshot was taken.
    if result.incomparable or result.member_hash is None:
        comparison = f"not compared: {result.incomparable}"
    else:
        comparison = f"the member's is {result.member_hash:x}"
    etcd = f"etcd {result.etcd_version} started in {result.start_s:.1f}s"
    lines = [
        f"Test restore of {result.snapshot} on {result.where} {'succeeded' if result.ok else 'FAILED'}.",
        *(f"  PROBLEM       {text}" for text in result.wrong),
        f"  time          restored in {result.restore_s:.1f}s, {etcd}",
        f"  revision      {result.revision}",
        f"  hash          {result.hash:x} ({comparison})",
    ]
    if server := result.api_server:
        lines += [
            f"  API server    {server.version} started in {server.start_s:.1f}s",
            f"  read          {server.objects} objects of {count(len(server.counts), 'kind')} in {server.read_s:.1f}s",
            *(f"  not read      {name}: {why}" for name, why in server.unread.items()),
        ]
    if counts:
        lines += ["", *columns(("PREFIX", "KEYS"), counts)]
    return "\n".join(lines)
