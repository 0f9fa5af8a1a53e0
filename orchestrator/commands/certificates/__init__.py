"""`certificates`: list expiry dates, renew certificates, and replace CAs."""
