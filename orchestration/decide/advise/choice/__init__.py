"""Stage 3: compares the requirements with the evidence, and decides on k and the exit code."""
