"""The wire: both ends of a channel, calls between nodes, and timers.

One channel to each follower carries batches of entries. With one HTTP request per write and
follower, a cluster of six nodes handled 100 writes/s instead of 10,000.
"""
