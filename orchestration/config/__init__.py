"""What the user asked for: options, variables and scenario files, as validated values."""
