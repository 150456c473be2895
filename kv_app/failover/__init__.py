"""How a node becomes the leader of a new epoch, and how the other nodes respond to it."""
