"""The tool that helps to choose a write quorum, from what the other tools have measured.

Before a measurement, `predict` computes the cost of each k from link delays, and `estimate` from a
cluster that is in use.

Afterward, `compare` finds what changed between two runs, beyond the noise floor that `calibrate`
measures, and `compare_engines` sets engines side by side. `advise` combines all kinds of runs into
a memo. Each of them asks `conditions` whether its runs are comparable.
"""
