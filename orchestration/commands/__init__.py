"""What each command does, one folder or module per command. `cli` only parses the options."""
