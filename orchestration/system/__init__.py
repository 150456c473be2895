"""Operating system services: signals, terminals, processes, cores, ports, files."""
