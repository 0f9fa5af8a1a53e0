"""The rules for cordons and evictions, which the forecast and the drain share."""
