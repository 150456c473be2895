"""Cleanup journals that released versions wrote for PostgreSQL."""

from orchestration.engines.journal import recorded_settings


def journal_key_of(address: str, primary_url: str) -> str:
    """Return the primary's URL, unless a killed run left an entry under the address as typed."""
    is_released_entry = address != primary_url and recorded_settings(address) is not None
    return address if is_released_entry else primary_url
