"""Limits that the preflight checks of several commands share."""

from __future__ import annotations

#: Distance of a clock from the median of all clocks.
CLOCK_WARNING_S, CLOCK_ERROR_S = 3.0, 10.0
#: How long before expiry to warn about a certificate, and about a CA, which takes longer to replace.
CERTIFICATE_EXPIRY_WARNING_S, CA_EXPIRY_WARNING_S = 30 * 86400.0, 365 * 86400.0
