"""The protocol as data and pure functions, without sockets, disks, clocks or tasks."""
