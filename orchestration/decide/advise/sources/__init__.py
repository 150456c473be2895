"""Stage 1: reads the stored runs, and chooses the memo's subject and its runs."""
