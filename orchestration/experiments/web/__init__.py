"""``quorumeter web``: a cluster under load, and a page to play with it."""
