"""The `replace` strategy: new workers join, then the old ones are removed."""
