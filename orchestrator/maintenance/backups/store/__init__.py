"""Where backups are stored: destinations, records, encryption and retention."""
