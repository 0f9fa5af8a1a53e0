"""Limits that the preflight checks of several commands share."""

from __future__ import annotations

#: How far a host's clock may be from the median of all clocks.
CLOCK_WARNING_S = 3.0
CLOCK_ERROR_S = 10.0
#: How long before expiry to warn about a certificate, and about a CA, which takes longer to replace.
CERTIFICATE_EXPIRY_WARNING_S = 30 * 86400.0
CA_EXPIRY_WARNING_S = 365 * 86400.0
