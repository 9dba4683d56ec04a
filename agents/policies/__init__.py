"""What runs a policy: its card, loading, inference and the handover. None of it needs torch."""
