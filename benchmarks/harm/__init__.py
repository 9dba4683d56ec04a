"""Whether admission control ever makes a node worse: the same traffic with it and without."""
