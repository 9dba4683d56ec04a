"""Constants that both scenarios and rules use. Rules import no reader of settings, so that editing one recompiles nothing."""

SEGMENTS = 24
"""Most segments of constant rate in a provider's schedule."""
UNITS = ("requests_per_s", "share_of_capacity", "share_of_goodput")
_, OF_CAPACITY, OF_GOODPUT = range(len(UNITS))
STEP_S = 30.0
"""Time for which a factor on the demand, recorded or of a wave, is constant."""
