"""The text of static pod manifests, as kubeadm writes them."""

import json

import yaml

#: Old lines that people keep as comments.
_MISLEADING = ("- --advertise-address=198.18.0.9", "- --data-dir=/old", "path: /old", "name: etcd-data", "image: a:1")


def static_pod(name, *flags, image="", mounts=()):
    """Return a manifest. `mounts` are paths that are the same on the host and in the container."""
    lines = [
        "apiVersion: v1",
        "kind: Pod",
        "metadata:",
        "  labels:",
        f"    component: {name}",
        f"  name: {name}",
        "spec:",
    ]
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


def restyled(text, rng):
    """Write the same manifest in another style, which `rng` picks: kubelet reads it as the same pod."""
    pod = yaml.safe_load(text)
    for container in pod["spec"]["containers"]:
        program, *flags = container["command"]
        words = [word for flag in flags for word in (flag.split("=", 1) if rng.random() < 0.5 else [flag])]
        in_command = rng.randint(0, len(words))
        container["command"] = [program, *words[:in_command]]
        if words[in_command:]:
            container["args"] = words[in_command:]
    pod = _shuffled(pod, rng)
    if rng.random() < 0.25:
        lines = json.dumps(pod, indent=rng.choice([None, 2, "\t"])).splitlines()
    else:
        style = {"default_style": rng.choice([None, "'", '"']), "default_flow_style": rng.choice([False, None, True])}
        lines = ["---"] if rng.random() < 0.5 else []
        for line in yaml.safe_dump(pod, sort_keys=False, indent=rng.choice([2, 4]), width=10_000, **style).splitlines():
            if rng.random() < 0.3:
                lines.append(f"{' ' * rng.randrange(6)}# {rng.choice(_MISLEADING)}")
            lines.append(f"{line}  # {rng.choice(_MISLEADING)}" if rng.random() < 0.3 else line)
    ending = rng.choice(["\n", "\r\n"])
    return "".join(line + ending for line in lines)


def _shuffled(value, rng):
    if isinstance(value, dict):
        return {key: _shuffled(value[key], rng) for key in rng.sample(list(value), len(value))}
    return [_shuffled(item, rng) for item in value] if isinstance(value, list) else value
