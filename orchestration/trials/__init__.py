"""One trial: runs Locust, decides the trial's status, and writes its row."""
