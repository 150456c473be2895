"""The tool that helps to choose k: it predicts, estimates, compares runs, and advises."""
