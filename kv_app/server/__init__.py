"""The HTTP server around the application: connections, limits, startup and shutdown."""
