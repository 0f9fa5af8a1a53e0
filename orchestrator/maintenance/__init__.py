"""What commands are built from: findings, health checks, drains, packages, backups and more."""
