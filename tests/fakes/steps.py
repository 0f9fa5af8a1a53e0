"""Plan steps, built from only the parameters that a test cares about."""

import typing

import msgspec

from orchestrator import registry
from orchestrator.engine.clock import SystemClock
from orchestrator.engine.plan import Step

KINDS = {name: action.params for name, action in registry.actions(SystemClock()).items()}


def step(action, node="cp-1", timeout_s=60.0, step_id="", **params):
    """A step of a real kind; parameters that are not given are empty."""
    kind = KINDS[action]
    nothing = {f.encode_name: _empty(f.type) for f in msgspec.structs.fields(kind) if f.required}
    return Step(step_id or f"0/{node}/{action}", action, node, {**nothing, **params}, timeout_s).read(kind)


def _empty(kind):
    if type(None) in typing.get_args(kind):
        return None
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        return {f.encode_name: _empty(f.type) for f in msgspec.structs.fields(kind) if f.required}
    return (typing.get_origin(kind) or kind)()
