"""The classes that marked derived settings up to 0.14.0. `NodeSettings.is_derived` has replaced them."""

from live_bridge.config import CapacitySettings


class DerivedCapacity(CapacitySettings):
    """Its `miss_cost` comes from the policy, not from the owner."""


class CapacityOfClass(DerivedCapacity):
    """A policy class makes the node a provider, and the owner has not set `min_running`."""
