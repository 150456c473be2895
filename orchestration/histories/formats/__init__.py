"""The former location of `orchestration.histories.files`, kept for released programs."""
