# Baseline: a request-aware scheduler with fresh, true knowledge of every provider
name: central
