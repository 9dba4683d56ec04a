"""Hand-written rules and autoscalers, which trained policies are compared with."""
