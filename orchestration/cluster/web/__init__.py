"""``quorumeter web``: the live page, which controls a cluster under load."""
