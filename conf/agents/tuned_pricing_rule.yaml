# No learning: pricing_rule as tuned for the default scenario of the open market; a node can run it
name: tuned_pricing_rule
