# Autoscaler: the best hand-written rule at the flat price; central, with quotes and tiers
name: tuned_autoscaler
