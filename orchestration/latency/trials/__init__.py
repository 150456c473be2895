"""One trial: monitors the machine and the store, decides the trial's status, and writes its row."""
