"""What a seller has measured must not keep away the work that would correct it."""

from collections import deque
from unittest.mock import Mock

from live_bridge.engine.speed import Measured
from live_bridge.peers.delegation_server import _Lengths
from live_bridge.peers.quotes import QuoteExchange


def test_a_correction_that_enlarges_the_prompts_of_a_peer_expires():
    lengths = _Lengths()
    lengths.record_prompt(1000, 3000, 0.0)
    assert [lengths.expect_prompt(1000, now) for now in (10.0, 1000.0)] == [3000, 1000]


def test_the_discount_of_a_seller_with_a_learned_speed_returns_while_it_idles():
    engine = Mock(traffic=Mock(served=deque([Measured(0.0, 1.0, 100, 100, True)] * 2000)))
    exchange = Mock(_guesses=True, _engines=[engine])
    exchange._node.runner.view.open_requests.return_value = 0
    exchange._node.runner.clock.now.side_effect = [2.0, 7200.0]
    assert QuoteExchange._discount(exchange) < 0.05
    assert QuoteExchange._discount(exchange) > 0.8
