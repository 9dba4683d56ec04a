"""What a run reports: curves, comparisons, advice and trackers."""
