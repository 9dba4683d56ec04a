"""The learned reserve beside the formula, a tuned rule and an ordinary autoscaler."""
