"""List, report on, resume and undo runs."""
