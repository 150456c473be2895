"""The stored records of a sweep or a search: its manifest, its trials and their reasons."""
