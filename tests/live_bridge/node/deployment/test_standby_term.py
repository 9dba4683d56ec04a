"""A network keeps the term `standby` as it is, whatever `market=open` means today."""

import json
from dataclasses import asdict

import pytest
import yaml

from live_bridge.config import DESCRIPTION_FILE, MET_FILE, TERMS_FILE, TRAINED_TERMS_FILE, load_terms, read_settings
from live_bridge.errors import UserError
from live_bridge.network.joining import check_agreed_settings, roster_terms
from live_bridge.node.deployment.loading import load_deployment
from live_bridge.node.deployment.market import store_market
from live_bridge.node.deployment.network_market import market_of_network
from live_bridge.node.deployment.setup import node_settings
from live_bridge.peers.mismatches import STANDBY, describe_terms, shared_settings
from live_bridge.tools.network_risks import standby_advice
from tests.live_bridge.api.sites import site
from tests.live_bridge.network.helpers import Members, keep_logging  # noqa: F401 - a fixture
from tests.live_bridge.node.deployment.helpers import PUBLIC, settings_in
from tests.live_bridge.real_nodes import market_file

FORMER = {key: value for key, value in asdict(load_terms("open")).items() if key != "standby"}


def open_file(folder, **terms):
    return str(market_file(folder, defaults=["open"], **terms))


@pytest.mark.parametrize("policy", [None, "ppo_node", "ppo_provider_v4"])
async def test_a_new_network_has_the_term_although_its_policys_card_lacks_it(tmp_path, policy):
    async with Members(tmp_path) as members:
        assert (await members.add("keeper", policy=policy)).roster.terms["standby"] == 1
    for settings in settings_in(tmp_path / "keeper", {"policy": policy}), settings_in(tmp_path, PUBLIC | {"policy": policy}):
        deployment = load_deployment(settings, 0)
        assert (deployment.terms.standby, deployment.warnings, standby_advice(settings)) == (1, [], "")


@pytest.mark.parametrize("file", [TERMS_FILE, TRAINED_TERMS_FILE, DESCRIPTION_FILE])
@pytest.mark.parametrize("given", [{}, {"market": "open"}, {"policy": "ppo_node"}])
def test_a_folder_of_an_earlier_release_gains_the_term_only_if_it_has_no_network(tmp_path, file, given):
    (tmp_path / file).write_text(json.dumps({"settings": {"market": "open"}}) if file == DESCRIPTION_FILE else yaml.dump(FORMER))
    assert settings_in(tmp_path, given).terms.standby == 1
    (tmp_path / MET_FILE).touch()
    for _ in range(2):
        settings = settings_in(tmp_path, given)
        assert (settings.market, settings.terms.standby) == ("open", 0)
        store_market(settings, settings.terms)


@pytest.mark.parametrize(("standby", "provider"), [(0, "ppo_node_v1"), (1, "ppo_node")])
def test_the_default_provider_and_the_target_of_a_handover_suit_the_cap_on_markups(tmp_path, standby, provider):
    given = PUBLIC | {"market": open_file(tmp_path, standby=standby)}
    settings = settings_in(tmp_path, given)
    assert (settings.policy, load_deployment(settings, 0).warnings) == (provider, [])
    assert load_deployment(settings_in(tmp_path, given | {"policy": "ppo_waves_v1"}), 0).standby.name == provider


def test_the_file_that_doctor_advises_turns_the_term_on_for_good(tmp_path):
    (tmp_path / TERMS_FILE).write_text(yaml.dump(FORMER))
    (tmp_path / MET_FILE).touch()
    assert settings_in(tmp_path, {"market": open_file(tmp_path)}).terms.standby == 0
    advice = standby_advice(settings_in(tmp_path))
    (tmp_path / "advised.yaml").write_text(advice[advice.index("{") :])
    settings = settings_in(tmp_path, {"market": str(tmp_path / "advised.yaml")})
    store_market(settings, settings.terms)
    assert settings_in(tmp_path, {"market": "open"}).terms == load_terms("open")


async def test_a_keeper_founds_a_network_without_the_term_and_no_member_turns_it_on(tmp_path):
    async with Members(tmp_path) as members:
        roster = (await members.add("keeper", market=open_file(tmp_path, standby=0))).roster
        await members.add("ann", market="open")
    assert "standby" not in roster.terms
    for given in {}, {"market": "open"}:
        assert roster_terms(settings_in(tmp_path / "ann", given).terms) == roster.terms
    settings = settings_in(tmp_path / "ann", {"market": open_file(tmp_path, standby=1)})
    with pytest.raises(UserError, match="standby must be 0 in the network"):
        check_agreed_settings(settings, settings.terms, roster)


@pytest.mark.parametrize("standby", [0, 1])
async def test_a_node_that_joins_by_url_takes_the_term_of_the_network(tmp_path, standby):
    (tmp_path / "terms.yaml").write_text(yaml.dump(FORMER | {"standby": standby}))
    async with site(tmp_path / "first", market=str(tmp_path / "terms.yaml")) as first:
        for market in None, "open":
            given = {"data_dir": str(tmp_path / "second"), "join": [first.url], "market": market}
            settings = node_settings(None, given, await market_of_network(read_settings(None, given)))
            assert settings.terms == first.node.runner.config.terms


def test_a_peer_that_does_not_state_the_term_lacks_it(tmp_path):
    ours = shared_settings(settings_in(tmp_path), load_terms("open"))
    theirs = {key: value for key, value in ours.items() if key != STANDBY}
    assert "market.standby is 1 here and 0 there" in describe_terms(ours, theirs, "ann")
    assert not describe_terms(ours | {STANDBY: 0}, theirs, "ann")
