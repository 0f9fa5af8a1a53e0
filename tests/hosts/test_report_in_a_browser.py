"""The layout of HTML reports, as Debian's Chromium renders it."""

import html
import json
import re
import subprocess

import pytest

from lab import host
from tests.fakes.simulation import Simulation, kubeadm_cluster

pytestmark = pytest.mark.root
HEIGHT = 720
#: A report allows no scripts, so a page around it takes the measurements.
FRAME = """<iframe src="report.html" style="width:{width}px;height:{height}px;border:0"></iframe><pre></pre>
<script>
onload = () => {{
  const page = frames[0].document, box = each => each.getBoundingClientRect();
  const inside = (bar, track = box(bar.parentNode)) =>
    box(bar).left > track.left - 1 && box(bar).right < track.right + 1;
  const bars = [...page.querySelectorAll(".track i")];
  document.querySelector("pre").textContent = JSON.stringify({{
    verdictBottom: box(page.querySelector(".verdict")).bottom,
    timelineTop: box(page.querySelector(".timeline")).top,
    overflow: page.documentElement.scrollWidth - page.documentElement.clientWidth,
    bars: bars.length,
    badBars: bars.filter(bar => !inside(bar) || !box(bar).width || !box(bar).height).length,
    unfolded: [...page.querySelectorAll("details[open] > summary")].map(each => each.textContent.split(" ")[0]),
    loaded: frames[0].performance.getEntriesByType("resource").length,
  }});
}};
</script>"""


def measure(report, directory, width):
    host.ensure_tools({"chromium": "chromium"})
    (directory / "report.html").write_text(report)
    (directory / "frame.html").write_text(FRAME.format(width=width, height=HEIGHT))
    flags = ["--headless", "--no-sandbox", "--allow-file-access-from-files", f"--user-data-dir={directory}/profile"]
    without_network = ["unshare", "--net", "chromium", *flags, "--dump-dom", (directory / "frame.html").as_uri()]
    page = subprocess.run(without_network, capture_output=True, text=True, check=True, timeout=600).stdout
    return json.loads(html.unescape(re.search("<pre>(.*?)</pre>", page)[1]))


@pytest.mark.parametrize("width", [375, 1200])
@pytest.mark.parametrize(
    ("command", "killed_after", "unfolded"),
    [
        ("drain node-1 --ignore-daemonsets", "", []),
        ("upgrade apply --yes --no-try-data", "", []),
        ("reboot node-1 node-2 --yes", "cordon node-2", ["node-2"]),
    ],
)
def test_verdict_and_timeline_come_first_and_fit(tmp_path, monkeypatch, command, killed_after, unfolded, width):
    cluster = Simulation(kubeadm_cluster(workers=2), tmp_path / "home", monkeypatch)
    if killed_after:
        cluster.kill(command, after=killed_after)
    else:
        cluster.run(command)

    found = measure(cluster.run("runs show last -o html").out, tmp_path, width)

    assert found["verdictBottom"] <= found["timelineTop"] < HEIGHT
    assert found["bars"]
    assert (found["overflow"], found["badBars"], found["loaded"]) == (0, 0, 0)
    assert found["unfolded"] == unfolded
