"""Properties are tried on few examples, the same each time, unless the whole matrices are asked for."""

from hypothesis import HealthCheck, settings

from tests.fakes.matrix import WHOLE, examples

# No time limits: a busy machine says nothing about the code.
settings.register_profile(
    "here",
    max_examples=examples(100),
    deadline=None,
    derandomize=not WHOLE,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("here")
