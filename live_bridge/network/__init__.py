"""Invite-only networks: members, encrypted links between them, relays, and the takeover of the ledger (docs/networks.md)."""
