# Baseline: a greedy scheduler that knows the length of each answer
name: omniscient
