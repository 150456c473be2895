"""A cluster in one thread: real nodes with a simulated clock, network and disks."""
