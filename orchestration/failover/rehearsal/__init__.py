"""A rehearsal: ``quorumeter drill`` on a local cluster, with faults that it causes itself."""
