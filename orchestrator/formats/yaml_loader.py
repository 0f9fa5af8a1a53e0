"""The loader for YAML that can be large, such as a kubeconfig with hundreds of clusters."""

from __future__ import annotations

from typing import Any

import yaml

#: libyaml is faster, but PyYAML can be built without it.
SAFE_LOADER: type[Any] = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
