"""The text of static pod manifests, as kubeadm writes them."""


def static_pod(name, *flags, image="", mounts=()):
    """Return a manifest. `mounts` are paths that are the same on the host and in the container."""
    lines = ["kind: Pod", "metadata:", "  labels:", f"    component: {name}", f"  name: {name}", "spec:"]
    lines += ["  containers:", "  - command:", *(f"    - {word}" for word in (name, *flags))]
    if image:
        lines.append(f"    image: {image}")
    if mounts:
        lines.append("    volumeMounts:")
        for number, path in enumerate(mounts):
            lines += [f"    - mountPath: {path}", f"      name: volume-{number}"]
        lines.append("  volumes:")
        for number, path in enumerate(mounts):
            lines += ["  - hostPath:", f"      path: {path}", f"    name: volume-{number}"]
    return "".join(f"{line}\n" for line in lines)
