"""Record what a run did, and format its report."""
