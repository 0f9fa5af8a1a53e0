"""Take nodes out of service one after another, and bring them back."""
