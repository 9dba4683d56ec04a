"""What a policy adds to the limits of a node."""
