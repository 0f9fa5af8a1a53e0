"""Random cron expressions, and the times at which cron and Kubernetes run them, worked out without cronsim."""

import itertools
import random
from datetime import datetime, timedelta

START = datetime(2027, 1, 1)  # noqa: DTZ001  cron works with the time on the clock
_RANGES = ((0, 59), (0, 23), (1, 31), (1, 12), (0, 7))
_NAMES = {3: "- jan feb mar apr may jun jul aug sep oct nov dec", 4: "sun mon tue wed thu fri sat"}


def random_expressions(count, seed=95):
    """Expressions with steps, lists, ranges, names and 7 for Sunday. Some never match."""
    chance = random.Random(seed)

    def value(index, number):
        names = _NAMES.get(index, "").split()
        return names[number].upper() if number < len(names) and chance.random() < 0.3 else number

    def term(index):
        low, high = sorted(chance.randint(*_RANGES[index]) for _ in range(2))
        first, last, step = value(index, low), value(index, high), chance.randint(1, 9)
        return chance.choice([f"*/{step}", f"{first}", f"{last}", f"{first}-{last}", f"{first}-{last}/{step}"])

    def field(index):
        return "*" if chance.random() < 0.3 else ",".join(term(index) for _ in range(chance.choice([1, 1, 2])))

    return [" ".join(map(field, range(5))) for _ in range(count)]


def _values(index, field):
    names = _NAMES.get(index, "").split()
    values = set()
    for term in field.lower().split(","):
        span, _, step = term.partition("/")
        ends = _RANGES[index] if span == "*" else [names.index(e) if e in names else int(e) for e in span.split("-")]
        values.update(range(ends[0], ends[-1] + 1, int(step or 1)))
    return sorted(values)


def _is_star_to_kubernetes(field):
    """Source: robfig/cron, `getRange`."""
    return bool({"*", "*/1"} & set(field.split(",")))


def meaning(expression, *, in_kubernetes=False):
    """The minutes, the hours, and the dates of two years from `START`. Source: crontab(5)."""
    fields = expression.split()
    minutes, hours, days, months, weekdays = (_values(index, field) for index, field in enumerate(fields))
    is_star = _is_star_to_kubernetes if in_kubernetes else lambda field: field.startswith("*")
    combine = all if is_star(fields[2]) or is_star(fields[4]) else any
    weekdays = {day % 7 for day in weekdays}
    dates = [
        date
        for date in (START + timedelta(days=n) for n in range(731))
        if date.month in months and combine([date.day in days, date.isoweekday() % 7 in weekdays])
    ]
    return minutes, hours, dates


def first_times(expression, count):
    """The first times after `START` at which cron runs it; fewer if two years do not have that many."""
    minutes, hours, dates = meaning(expression)
    times = (date.replace(hour=hour, minute=minute) for date, hour, minute in itertools.product(dates, hours, minutes))
    return list(itertools.islice((time for time in times if time > START), count))
