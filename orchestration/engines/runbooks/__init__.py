"""The configuration of each engine for a write quorum, with the procedures that go with it."""
