"""`wwwserve plan`: replays the history of a fleet on its simulated twin, and recommends a policy (docs/check.md)."""
