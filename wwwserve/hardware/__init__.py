"""Computes the profile of an engine from the specifications of its GPU and its model."""
