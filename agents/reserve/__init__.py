"""Training of the learned reserve: `wwwserve train preset=reserve`."""
