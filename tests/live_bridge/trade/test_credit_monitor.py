"""Days of credit left, the cap on what a seller is owed, and the alert rules."""

import re
import shutil
import subprocess
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from live_bridge.observability.faults import NetworkProblems
from live_bridge.observability.metrics import GaugeValues, NodeMetrics
from live_bridge.scheduler.view import Balance
from live_bridge.trade.books import Books
from live_bridge.trade.credit_monitor import CreditMonitor, daily_spending
from tests.live_bridge.trade.cases import CHAT, question
from tests.live_bridge.trade.traders import SELLER, traders
from wwwserve.market.market_config import MICRO

ROOT = Path(__file__).parents[3]
PROMTOOL = shutil.which("promtool") or shutil.which(ROOT / ".venv-prometheus" / "bin" / "promtool")
LINES = Mock(line_micro=lambda _: 1000 * MICRO, minted_micro=lambda _: 1000 * MICRO)


@pytest.mark.parametrize(
    ("by_hour", "now_h", "rate"),
    [({0: 1.0}, 0.01, 24), ({0: 0.0, 160: 70.0}, 168, 70), ({0: 70.0}, 168, 10), ({0: -5.0}, 9, 0)],
    ids=["first minute", "surge", "quiet days", "seller"],
)
def test_daily_spending(by_hour, now_h, rate):
    assert daily_spending(by_hour, now_h) == rate


def node_with(credit):
    node = Mock()
    node.runner.view.balance.return_value = Balance(credit * MICRO, 0, 0, 0)
    return node


@pytest.mark.promise("M15")
def test_the_forecast_survives_restarts_and_a_settlement_ends_the_warning(tmp_path):
    for day, spent, credit, days_left, warnings in (
        (0, 0, 1000, None, 0),
        (1, 125, 875, 7, 0),
        (1, 0, 750, 6, 1),
        (1, 0, 1000, 8, 0),
    ):
        with closing(Books(tmp_path)) as books:
            node = node_with(credit)
            monitor = CreditMonitor(node, books)
            books.turnover.spent = spent
            for _ in range(2):
                monitor.update(LINES, day * 86_400, None)
            assert (monitor.report()["days_left"], node.history.event.call_count) == (days_left, warnings)
            assert len(monitor.report()["credit_warnings"]) == warnings


def test_a_bill_counts_as_receivable_until_the_balance_can_include_it():
    with closing(Books()) as books:
        monitor = CreditMonitor(node_with(1030), books)
        books.turnover.earned = 5
        for receivable in (35, 30):
            monitor.update(LINES, 0, None)
            assert monitor.receivable() == receivable


async def test_open_sales_count_towards_max_owed():
    async with traders({}, {"trade.max_owed": 10}) as pair:
        pair.receivable = 9.0
        first = await pair.offer(CHAT, question())
        assert pair.is_accepted
        assert (await pair.offer(CHAT, question())).replies == {SELLER.id: "max_owed"}
        await pair.end("rejected", await pair.send(first), pair.engine, 0, 0)
        await pair.finish(await pair.offer(CHAT, question()))
        assert pair.is_accepted


async def test_the_whole_context_of_an_open_sale_does_not_fill_max_owed():
    async with traders({}, {"trade.max_owed": 10}) as pair:
        for _ in range(3):
            await pair.offer(CHAT, question())
            assert pair.is_accepted


def test_the_alert_rules_use_metrics_that_a_node_exports():
    exported = NodeMetrics().render(GaugeValues(0, 0, 0, 0, {}, {"target": {"attainment": 0.9}})).decode()
    assert set(re.findall(r"wwwserve_\w+", (ROOT / "deploy/alerts.yaml").read_text())) <= set(re.findall(r"\w+", exported))
    assert "wwwserve_slo_target_ratio 0.9\n" in exported


@pytest.mark.e2e
@pytest.mark.skipif(not PROMTOOL, reason="needs promtool: make prometheus")
def test_the_alert_rules_pass_their_promtool_tests():
    subprocess.run([PROMTOOL, "test", "rules", ROOT / "deploy/alerts_test.yaml"], check=True)


def test_credit_that_runs_out_within_a_week_is_a_problem_until_it_is_settled():
    with closing(Books()) as books:
        node = node_with(100)
        node.status.problems, node.status.shortage_of_credit = NetworkProblems(print), str
        monitor = CreditMonitor(node, books)
        books.turnover.spent = 900
        for _ in range(2):  # the first learns the line
            monitor.update(LINES, 0.0, None)
        assert node.status.problems.text_of("credit").startswith("credit runs out in")
        node.runner.view.balance.return_value = Balance(10**6 * MICRO, 0, 0, 0)
        monitor.update(LINES, 0.0, None)
        assert not node.status.problems.report()
