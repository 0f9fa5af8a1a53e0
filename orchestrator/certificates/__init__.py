"""`certificates`: when they end, their renewal, and new certificate authorities."""
