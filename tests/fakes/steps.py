"""Plan steps, built from only the parameters that a test cares about."""

import sys
import typing

import msgspec

from orchestrator.engine.actions import action_types
from orchestrator.engine.plan import History, Step

KINDS = {name: action.Params for name, action in action_types().items()}


def step(action, node="cp-1", timeout_s=60.0, step_id="", **params):
    """A step of a real kind; parameters that are not given are empty."""
    kind = KINDS[action]
    nothing = {f.encode_name: _empty(f.type) for f in msgspec.structs.fields(kind) if f.required}
    return Step(step_id or f"0/{node}/{action}", action, node, {**nothing, **params}, timeout_s).with_typed_params(kind)


def facts_for(action, values):
    """The facts that an action's `decide` takes. Those that are not given are empty, and others are ignored."""
    if isinstance(values, msgspec.Struct):
        return values
    kind = annotation_of(type(action), "decide", "facts")
    return msgspec.convert({**_empty(kind), **values}, kind)


def annotation_of(action_type, method, name):
    """The type of a method's parameter, or of its `return` value."""
    owner = next(base for base in action_type.__mro__ if method in vars(base))
    kind = getattr(owner, method).__annotations__[name]
    if isinstance(kind, str):  # the module postpones its annotations
        return eval(kind, vars(sys.modules[owner.__module__]), vars(owner))
    return kind


def decision_of(action, facts, step, previous):
    return action.decide(facts_for(action, facts), step, History(previous))


def stored(facts):
    """Facts as the journal has them."""
    return msgspec.json.decode(msgspec.json.encode(facts))


def _empty(kind):
    if type(None) in typing.get_args(kind):
        return None
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        return {f.encode_name: _empty(f.type) for f in msgspec.structs.fields(kind) if f.required}
    return (typing.get_origin(kind) or kind)()
