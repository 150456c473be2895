"""What an engine implements and what commands may use, without any particular engine."""
