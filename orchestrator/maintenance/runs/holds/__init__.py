"""What operators have decided about runs and rollouts, and how runs obey it."""
