"""The commits of the released versions, oldest first."""

VERSIONS = [
    "b25db94",
    "7f12491",
    "af77791e",
    "31069aee",
    "d3518381",
    "28a35b7f",
    "f8e61800",
    "e9b54c1c",
    "9aa7a834",
]
