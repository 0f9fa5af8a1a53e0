"""`make demo`: a narrated drain and upgrade on a real cluster."""
