"""One directory for each first word of the command line. No command imports another."""
