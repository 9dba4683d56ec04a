# Autoscaler: the best central rule of the open market, tuned there with its price
name: pricing_autoscaler
