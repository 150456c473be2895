"""Stage 2: turns the chosen runs into observations with intervals, and into facts."""
