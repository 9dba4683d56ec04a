# Autoscaler: the best hand-written rule; central, with quotes and tiers
name: tuned_autoscaler
