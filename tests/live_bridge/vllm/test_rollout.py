from types import SimpleNamespace

import pytest

from tests.live_bridge.deployment.rollout import roll_out

pytestmark = pytest.mark.live


async def test_a_rollout_and_a_rollback_under_load_fail_no_request(tmp_path, direct):
    await roll_out(tmp_path, SimpleNamespace(url=direct))
