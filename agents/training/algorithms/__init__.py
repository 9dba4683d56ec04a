"""The learners, and the loop through which they log and resume."""
