"""What each k would cost on a PostgreSQL cluster that runs, found out by reading alone."""
