"""Compare a message by the objects that it mentions, not by its wording."""


class Mentions:
    """Equal to any text that contains all of these words: `decision == Needed(Mentions("cp-1", "v1.37.2"))`."""

    __hash__ = None

    def __init__(self, *words):
        self._words = words

    def __eq__(self, text):
        return isinstance(text, str) and all(word in text for word in self._words)

    def __repr__(self):
        return f"Mentions{self._words}"
