"""Why an engine is wanted, or not: a positive code runs it, and a negative one releases it."""

UNCHANGED = 0
TEXTS = {UNCHANGED: ""}
"""For the operator."""


def _reason(code: int, text: str) -> int:
    TEXTS[code] = text
    return code


UNUSED = _reason(-5, "no request has needed it yet")
GPU_NEEDED = _reason(-4, "another engine needs GPU {gpu}")
IDLE = _reason(-3, "idle for {idle_s:g} s")
NO_DEMAND = _reason(-2, "there is no demand")
POLICY_RELEASE = _reason(-1, "the policy does not need it")
POLICY_START = _reason(1, "the policy wants more capacity")
RESUMED = _reason(2, "resumed")
UNRELEASABLE = _reason(3, "its settings do not say how to stop it")
HELD = _reason(4, "a hold keeps it")
NO_SELLER = _reason(5, "no peer would serve its users")
# these begin a hold
WAITING = _reason(10, "a request is waiting")
QUEUEING = _reason(11, "requests are queueing")
OTHER_DOWN = _reason(12, "another engine is down")
OTHER_OVERDUE = _reason(13, "the start of another engine is overdue")
MIN_RUNNING = _reason(14, "the node keeps a minimum of engines on for each model (capacity.min_running)")
FLOOR = _reason(15, "the recent peak needs it")
UNREACHABLE = _reason(16, "the target is out of reach")
EXCHANGE = _reason(17, "it replaces a running engine that costs more")
LOW_ATTAINMENT = _reason(18, "attainment is below capacity.min_attainment")
POLICY_FAILED = _reason(19, "the policy has failed")
STARTED_ELSEWHERE = _reason(20, "somebody else started it")
MODELS_UNKNOWN = _reason(21, "its models are unknown")
STORES_RESPONSES = _reason(22, "it stores responses")
PURCHASE_BLOCKED = _reason(23, "a limit under `trade` keeps requests at home")
RESERVE = _reason(24, "the market's forecast demand needs it")
SOUGHT = _reason(25, "a peer needs its model")
OVERPAYING = _reason(26, "buying from peers costs more than running it")
