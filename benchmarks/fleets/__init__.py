"""Policies on fleets as operators have them."""
