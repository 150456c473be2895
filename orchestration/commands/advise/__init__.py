"""What each write quorum costs, and what it buys, on one page."""
