"""Long matrices: `make test` runs a sample of each, a suite all cases (MATRICES=whole)."""

import os
import random

WHOLE = os.environ.get("MATRICES") == "whole"


def sample(points, kind=lambda point: point):
    """Pick one point of each kind, deterministically, and keep their order."""
    if WHOLE:
        return list(points)
    kinds = {}
    for number, point in enumerate(points):
        kinds.setdefault(kind(point), []).append(number)
    chosen = {random.Random(repr(key)).choice(numbers) for key, numbers in kinds.items()}
    return [point for number, point in enumerate(points) if number in chosen]


def variants(every, draw):
    """Return all variants of a matrix's subject, or only number `draw`. Each matrix draws a different one."""
    every = list(every)
    return every if WHOLE else [every[draw % len(every)]]


def examples(most):
    """How many examples of a property are tried."""
    return most if WHOLE else max(10, most // 6)
