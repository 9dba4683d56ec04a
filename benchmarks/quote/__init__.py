"""What the learned quote adds, beside its controls."""
