"""A provider with a target, and one engine or several: when it may leave its users to a peer."""

from dataclasses import asdict

import pytest

from live_bridge.config import load_terms
from live_bridge.scheduler import events as on
from live_bridge.scheduler.policy_runner import ask, load_policy
from live_bridge.scheduler.tables import NO_CAPACITY, OTHER_MODEL, OWN_MODEL
from tests.live_bridge.schedulers import PATIENT, PROFILE, STAKE, UNLIMITED_PROVIDER, limits, news, scheduler
from wwwserve.market.market_config import OPEN_VERSION

pytestmark = pytest.mark.parametrize("engines", [1, 3])


def peer(version=6, *, hosts=(1, 1, 1), model=OWN_MODEL, usage=0.1):
    row = news("ann", version, hosts=hosts)
    row[4] = usage
    return on.PeersUpdated([[*row, *NO_CAPACITY, 2.0, model, model]])


class Node:
    def __init__(self, engines):
        self.scheduler, self.now = scheduler(peers=("ann",), terms=load_terms("open")), 0.0
        self.tell(limits(UNLIMITED_PROVIDER, target_attainment=0.99))
        for index in range(engines):
            if index:
                self.tell(on.EngineAdded(index, asdict(PROFILE)))
            self.tell(on.EngineConfigured(index, 0.1, True, 45.0, ["m"], market_cost_per_s=0.1))

    def tell(self, event):
        for command in self.scheduler.handle(event, self.now):
            if isinstance(command, on.StartEngine):
                self.tell(on.EngineStarted(command.engine))

    def run(self, seconds, *, has_users=True, is_missed=False, action=(4, 4, 0, 2)):
        """Every 20 s a request comes, and the policy wants to release all engines. Returns why each wanted engine was started."""
        for _ in range(0, seconds, 20):
            if has_users:
                self.tell(on.RequestArrived("r", PATIENT, 100, 50, names_model=True))
                self.tell(on.RequestFinished("r", False, 1.0, is_missed=is_missed))
            self.now += 20.0
            self.tell(on.Tick(20.0, {}))
            self.tell(on.PolicyQueried(0, OPEN_VERSION))
            self.tell(on.PolicyDecided(*action[:3], [action] * (len(self.scheduler.engines) - 1), action[3]))
        return [engine.explain() for engine in self.scheduler.engines if not engine.node.withdrawn]


@pytest.mark.parametrize(
    ("event", "running"),
    [
        (peer(hosts=(0, 0, 1)), 0),
        (peer(hosts=(1, 1, 0)), 1),
        (peer(model=OTHER_MODEL), 1),
        (peer(usage=0.98), 0),
        (peer(usage=1.0), 1),
        (on.PeerLeaving("ann"), 1),
        (on.BalancesUpdated([["me", 0, STAKE, 0, 0]]), 1),
        (on.PurchaseBlocked(), 1),
    ],
    ids=["takes the tier", "other tiers", "other model", "busy", "full", "gone", "no credit", "owner's limit"],
)
def test_only_a_peer_that_would_serve_the_users_replaces_the_last_engine(engines, event, running):
    node = Node(engines)
    node.tell(event)
    assert len(node.run(100)) == running
    assert sum(engine.node.starts for engine in node.scheduler.engines) == 0


def test_an_engine_starts_when_the_peer_drops_its_tier_and_stays_for_ten_minutes(engines):
    node = Node(engines)
    assert not node.run(100)
    node.tell(peer(hosts=(1, 0, 0)))
    assert node.run(20, has_users=False) == ["the recent peak needs it"]
    node.tell(peer(7))
    assert node.run(560) and not node.run(60)


@pytest.mark.parametrize(("others", "hold_s"), [(2, 200), (50, 120)])
def test_more_peers_shorten_the_hold_to_no_less_than_two_minutes(engines, others, hold_s):
    node = Node(engines)
    node.tell(on.PeersUpdated([news(f"peer{number}", hosts=(1, 0, 0)) for number in range(others)]))
    assert not node.run(100)
    node.tell(peer(hosts=(1, 0, 0)))
    assert node.run(20, has_users=False)
    node.tell(peer(7))
    assert node.run(hold_s - 40) and not node.run(60)


def test_several_full_peers_replace_no_engine(engines):
    node = Node(engines)
    rows = [[*news(name, 6)[:-1], (0.0, 0.0, 50.0), *NO_CAPACITY, 2.0, OWN_MODEL, OWN_MODEL] for name in ("ann", "ben")]
    for row in rows:
        row[4] = 1.0
    node.tell(on.PeersUpdated(rows))
    assert len(node.run(100)) == 1


def test_a_peer_that_misses_the_target_stops_counting(engines):
    node = Node(engines)
    assert not node.run(100)
    assert node.run(80, is_missed=True) == ["the recent peak needs it"]


def test_all_engines_are_released_after_ten_minutes_without_demand(engines):
    node = Node(engines)
    assert len(node.run(580, has_users=False)) == engines
    assert not node.run(40, has_users=False) and not node.run(100, has_users=False)
    assert node.scheduler.engines[0].explain() == "there is no demand"
    node.tell(on.GossipRound())
    assert node.scheduler.world.row[0].withdrawn == 1


def test_the_policy_prices_every_engine(engines):
    node = Node(engines)
    node.run(100, action=(4, 2, 4, 4))
    assert min(engine.node.markup for engine in node.scheduler.engines) > 4.0
    decision = ask(load_policy("ppo_provider", 20.0, 0).player, *node.scheduler.seen)
    assert [*map(len, (decision.action, *decision.others))] == [4] * engines


def test_a_buyer_that_cannot_pay_starts_one_engine_at_once_and_keeps_it(engines):
    node = Node(engines)
    node.tell(peer())
    assert not node.run(100)
    node.tell(on.PaymentBlocked(200.0))
    assert sum(engine.node.starts for engine in node.scheduler.engines) == 1
    assert node.run(180)
    assert not node.run(700)
    node.run(600, has_users=False)
    node.tell(on.PaymentBlocked(200.0))
    assert all(engine.node.withdrawn for engine in node.scheduler.engines)
