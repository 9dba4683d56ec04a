"""What a run records between its starts."""

import json

from wwwserve.agents.training.stored.run_state import RunState


def test_a_variant_is_kept_without_a_key_that_0_13_refuses(tmp_path):
    for variant in ("agents.gamma=0.9", None):
        state = RunState(tracker_id="abc", variant=variant)
        state.write(tmp_path)
        assert RunState.read(tmp_path) == state
        assert json.loads((tmp_path / ".state.json").read_text()).keys() == {"legs", "tracker_id", "score"}
