"""The disk: one database, recovery from torn writes, and group commit."""
