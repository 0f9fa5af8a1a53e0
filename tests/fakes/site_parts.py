"""The base of the parts that a host of the simulated cluster consists of."""


class ScriptFailed(Exception):
    """The script exits with an error, and prints this message."""


class HostPart:
    """One aspect of a host: its state, and what the program's queries and scripts do with it.

    A script's handler gets the parameters that the script declares, by name. Its own name is the name of the effect.
    """

    def __init__(self, machine):
        self.machine, self.site = machine, machine.site

    def answers(self):
        """Query -> a function that takes its arguments, and returns its output."""
        return {}

    def commands(self):
        """Script, or command line as a tuple -> a function that also gets `stdin`, and may return the output."""
        return {}

    def jobs(self):
        """Script that outlives the connection -> a generator that also gets `job`, and yields how long it works."""
        return {}
