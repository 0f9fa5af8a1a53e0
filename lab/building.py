"""Build everything that a cluster needs, in parallel where possible."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import TYPE_CHECKING

from lab import aptsite, debs, gobuild, images, programs, rootfs, systempackages, versions

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence


@contextmanager
def offering(offered: Sequence[str]) -> Iterator[None]:
    """Build the container images and packages of these versions, and their repositories while the block runs."""
    with ThreadPoolExecutor(thread_name_prefix="build") as pool:
        waiting = [pool.submit(rootfs.root), pool.submit(debs.signing_key)]
        # The compiler already uses all cores, so binaries are built one at a time, in parallel with everything else.
        for offer in offered:
            programs.control_plane(offer)
            programs.node(offer)
            waiting.append(pool.submit(debs.packages, offer))
            gobuild.etcd(versions.KUBERNETES[offer].etcd)
            gobuild.coredns(versions.KUBERNETES[offer].coredns)
            waiting.append(pool.submit(images.of_version, offer))
        for stage in waiting:
            stage.result()
        repositories = [
            pool.submit(debs.repository, minor, members) for minor, members in aptsite.by_minor(offered).items()
        ]
        repositories.append(pool.submit(systempackages.repositories))
        yield
        for repository in repositories:
            repository.result()
