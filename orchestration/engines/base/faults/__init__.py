"""The faults that `chaos`, `rehearse`, `node` and the live page inject into nodes."""
