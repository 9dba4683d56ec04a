"""`wwwserve benchmark`: entries, reruns, submissions and scores."""

import errno
import json
import shlex
import shutil
from pathlib import Path

import numpy as np
import pytest
import yaml

from benchmarks import mechanisms, published
from benchmarks.published import kept
from wwwserve.agents.benchmark import entries, run, scores, stored
from wwwserve.agents.benchmark.scores import TaskResult
from wwwserve.agents.benchmark.task import Task
from wwwserve.agents.evaluation.metrics import FIRST_SEED
from wwwserve.agents.evaluation.statistics import on_scale
from wwwserve.agents.policies.policy import load
from wwwserve.agents.policies.registry import folder_of
from wwwserve.agents.training.run import RunConfig, train
from wwwserve.conf import ConfigError
from wwwserve.conf.compose import configure

pytestmark = pytest.mark.e2e

TINY = {"question": "?", "set": ["env=tiny"], "episodes": 3}
MINE = {
    "name": "mine",
    "report": "learners",
    "seeds": 2,
    "policies": [],
    "learners": {"ppo": ["agents=ppo", "agents.steps=500", "agents.networks=4"]},
    "tasks": {"tiny": TINY, "dear": TINY | {"set": ["env=tiny", "market.price_flex=2"], "train": ["env=tiny"]}},
}


@pytest.fixture
def done(tmp_path, monkeypatch):
    """Labels of the jobs that were done, in this process."""
    labels = []

    def run_here(_title, jobs, _workers):
        for job in jobs:
            job.work(job.path)
            labels.append(job.label)

    monkeypatch.setattr(run, "run_jobs", run_here)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "mine.yaml").write_text(yaml.safe_dump(MINE, sort_keys=False))
    return labels


def benchmark(*words):
    return run.main(["benchmark=mine.yaml", "output=.", *words])


def describe(**changes):
    Path("mine.yaml").write_text(yaml.safe_dump(MINE | changes, sort_keys=False))


def trainings(*words):
    return list(run.training_jobs(configure(run.Settings, ["benchmark=mine.yaml", "output=.", *words], "benchmark"), 1))


def enter_untrained(job):
    """Write the entry of a training that has not run."""
    [(path, (_, facts))] = job.work.args[1].items()
    entries.write_results(path, facts | {"welfare": [0] * 3})
    return path


def edit(path, change):
    entry = stored.read_entry(path)
    change(entry)
    entries.write_results(path, entry)


def write_old(name, **more):
    """Write an entry as 0.18.0 did."""
    path = Path("mine/tiny", name + (f".seed_{more['seed']}" if "seed" in more else "") + ".json")
    welfare = [100.0 * len(name) + episode for episode in range(3)]
    entry = {"name": name, "settings": "digest", "welfare": welfare, "attainment": [1] * 3, "gpu_cost": [1] * 3}
    entries.write_results(path, entry | more)
    return path, path.read_bytes()


@pytest.fixture
def open_market(done):
    describe(report="elastic", tasks={"tiny": TINY | {"set": ["env=tiny", "market=open"]}})


@pytest.mark.usefixtures("open_market")
def test_old_entries_stay_in_a_table_of_their_own_and_a_new_policy_meets_todays_rival(done, capsys):
    old = dict([write_old("tuned_autoscaler"), write_old("random"), write_old("ppo", seed=0), write_old("ppo", seed=1)])
    assert benchmark("policies=[random]") == 0
    former = capsys.readouterr().out
    assert not done and former.startswith(run.OLD_ENTRIES)
    assert benchmark("policies=[always_on]") == benchmark("policies=[always_on]") == 0
    assert done == ["tiny: tuned_autoscaler", "tiny: always_on"]
    today, _, rest = Path("mine/table.md").read_text().partition(run.OLD_ENTRIES)
    assert "`always_on`" in today and "`random`" not in today and "`ppo`, 2 runs" in rest and rest in former
    assert {path: path.read_bytes() for path in old} == old
    for path in old:
        path.unlink()
    assert benchmark("learners=[]", "policies=[always_on]") == 0
    assert len(done) == 2, "the new entries are found without the old ones"


@pytest.mark.usefixtures("open_market")
@pytest.mark.parametrize(("word", "runs"), [("seeds=2", 0), ("seeds=3", 3), ("steps=600", 2), ("episodes=4", 2)])
def test_an_old_learner_is_trained_again_and_never_extended(word, runs):
    old = dict(write_old("ppo", seed=seed, command="wwwserve train agents.steps=500") for seed in range(2))
    jobs = trainings(word)
    assert len(jobs) == runs and not old.keys() & {job.path for job in jobs}


@pytest.mark.usefixtures("open_market")
def test_a_benchmark_that_an_earlier_release_has_left_unfinished_finishes(capsys):
    write_old("random")
    assert benchmark("learners=[]") == 0
    assert "`random`" in capsys.readouterr().out.partition(run.OLD_ENTRIES)[2]


@pytest.mark.usefixtures("open_market")
def test_a_term_that_is_newer_than_the_entries_keeps_its_former_value(done, capsys):
    assert benchmark("learners=[]") == 0
    first = Path("mine/tiny/tuned_autoscaler.json")
    edit(first, lambda entry: (entry["settings"]["market"].pop("standby"), entry["settings"]["env"].pop("size_estimator")))
    assert benchmark("learners=[]", "policies=[always_on]") == benchmark("learners=[]") == 0
    assert done == ["tiny: tuned_autoscaler", "tiny: always_on"]
    assert stored.read_entry(Path("mine/tiny/always_on.json"))["settings"]["market"]["standby"] == 0
    assert configure(RunConfig, trainings()[0].work.args[0]).market.standby == 0
    describe(report="elastic", tasks={"tiny": TINY | {"set": ["env=tiny", "market=open", "market.standby=1"]}})
    assert benchmark("learners=[]") == 2
    assert f"{first}: was made with other settings: market.standby is 0, not 1" in capsys.readouterr().err


@pytest.mark.usefixtures("open_market")
def test_a_new_seed_takes_the_defaults_of_its_learners_entries():
    describe(tasks={"tiny": TINY | {"set": ["env=tiny", "market=open"]}}, learners={"ppo": ["agents=ppo"]})

    def as_another_release(entry):
        entry["training"]["agents"]["ent_coef"] = 0.0123
        del entry["training"]["agents"]["whiten"]

    edit(enter_untrained(trainings()[1]), as_another_release)
    [job] = trainings()
    training = configure(RunConfig, job.work.args[0])
    assert (training.seed, training.agents.ent_coef, training.agents.whiten) == (0, 0.0123, False)
    enter_untrained(job)
    assert not trainings()


@pytest.mark.usefixtures("open_market")
def test_a_value_that_was_given_is_no_default_of_a_later_command():
    describe(tasks={"tiny": TINY | {"set": ["env=tiny", "market=open"]}}, learners={"ppo": ["agents=ppo"]})
    enter_untrained(trainings("steps=700")[1])
    with pytest.raises(ConfigError, match=r"agents\.steps is 700"):
        trainings("seeds=1")


@pytest.mark.parametrize("content", [b"", b'{"name": "spec', b"\0" * 9])
def test_an_entry_that_was_cut_off_is_played_again(done, content):
    assert benchmark("learners=[]", "tasks=[tiny]") == 0
    path = Path("mine/tiny/specialist.json")
    whole = stored.read_entry(path)["welfare"]
    path.write_bytes(content)
    assert benchmark("learners=[]", "tasks=[tiny]") == 0
    assert done[2:] == ["tiny: specialist"] and stored.read_entry(path)["welfare"] == whole


def test_a_seed_that_is_listed_or_stored_twice_counts_once(done):
    jobs = trainings("tasks=[tiny,tiny]", "learners=[ppo,ppo]")
    assert len(jobs) == 2
    for job in jobs:
        shutil.copy(enter_untrained(job), job.path.with_stem(f"{job.path.stem} copy"))
    assert [entry["seed"] for entry in scores.read(Path("mine"), {"tiny": Task(**TINY)})["tiny"].entries["ppo"]] == [0, 1]


EXPERIMENT = TINY | {
    "policies": ["local_only", "paper"],
    "entrants": {"bold": {"policy": "constant:4-3-2", "overrides": {"constant:0-4-0": [0]}, "set": ["market.duel_rate=0.5"]}},
    "groups": {"rider": [0], "others": [1, 2]},
    "reported": {"paper": {"latency_s_mean": 9.0}},
}


def test_an_experiment_measures_entrants_in_their_own_markets_and_is_published(done, capsys, monkeypatch):
    describe(report="metrics", learners={}, tasks={"tiny": EXPERIMENT})
    assert benchmark() == benchmark() == 0
    assert done == ["tiny: local_only", "tiny: paper", "tiny: bold"] and "rider" in capsys.readouterr().out
    assert stored.read_entry(Path("mine/tiny/bold.json"))["settings"]["market"]["duel_rate"] == 0.5

    monkeypatch.setattr(published, "KEPT", Path())
    monkeypatch.setattr(published, "settings_of", lambda _: configure(run.Settings, ["benchmark=mine.yaml"], "benchmark"))
    experiment = kept("mine/tiny")
    bold = experiment["entrants"]["bold"]
    assert experiment["reported"] == EXPERIMENT["reported"] and set(bold["difference"]) == {"paper", "local_only"}
    assert bold["groups"]["rider"]["stake"][0] < bold["groups"]["others"]["stake"][0], "a free rider stakes nothing"
    assert len(bold["curve"]) == len(experiment["thresholds"]["values"])
    gains = np.subtract(bold["episodes"]["welfare"], experiment["entrants"]["paper"]["episodes"]["welfare"])
    assert bold["difference"]["paper"]["welfare"][0] == pytest.approx(gains.mean(), abs=1e-3)

    moved = {"bold": EXPERIMENT["entrants"]["bold"] | {"overrides": {"constant:0-4-0": [1]}}}
    describe(report="metrics", learners={}, tasks={"tiny": EXPERIMENT | {"entrants": moved}})
    assert benchmark() == 2
    assert "bold.json: was made with other settings: entrant.overrides" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("report", "change", "error"),
    [
        ("metrics", {"entrants": {"x": {"policy": "paper", "set": ["market.duel_rates=1"]}}}, "entrants.x: command line: market"),
        ("metrics", {"entrants": {"x": {"policy": "paper", "overrides": {"random": [3]}}}}, "provider must be in [0, 2], got 3"),
        ("metrics", {"groups": {"far": [3]}}, "groups.far must list providers from 0 to 2"),
        ("metrics", {"set": ["env=tiny", "limits=card"]}, "limits must be scenario"),
        ("learners", {}, "entrants needs the report metrics"),
    ],
)
def test_an_experiment_that_cannot_be_played_is_refused_before_any_work(done, capsys, report, change, error):
    describe(report=report, learners={}, tasks={"tiny": EXPERIMENT | change})
    assert benchmark() == 2
    assert error in capsys.readouterr().err and not done


def test_a_star_in_a_policys_name_stands_for_each_level():
    names = Task(**TINY, policies=["paper", "constant:*-3-*"]).own_policies
    assert names == ["paper", *(f"constant:{accept}-3-{commit}" for accept in range(5) for commit in range(5))]


@pytest.mark.usefixtures("quick_training")
def test_a_benchmark_goes_on_after_a_full_disk_and_its_entries_can_be_trained_again(done, tmp_path, monkeypatch, capsys):
    write = entries.write_results

    def until_full(path, content):
        if content.get("seed") == 1:
            raise OSError(errno.ENOSPC, "No space left on device")
        write(path, content)

    with monkeypatch.context() as patch:
        patch.setattr(entries, "write_results", until_full)
        assert benchmark() == 1
    assert "run the same command again" in capsys.readouterr().err
    done.clear()
    assert benchmark() == 0
    assert done == ["tiny: ppo.seed_1"], "what was missing, once for both tasks"
    assert "`ppo`, 2 runs" in capsys.readouterr().out and (tmp_path / "mine/figure.png").is_file()

    entry = json.loads((tmp_path / "mine/tiny/ppo.seed_1.json").read_text())
    again = train(configure(RunConfig, [*shlex.split(entry["command"])[2:], "tracking=none", "eval_seeds=2"]))
    assert entries.play(Task(**TINY).simulation, load(again.policy, seed=FIRST_SEED), 3)["welfare"] == entry["welfare"]


def test_a_folder_and_a_class_are_scored_and_never_mixed_with_other_settings(done, tmp_path, capsys):
    assert benchmark("learners=[]", "policies=[policies_trained/ppo_wwwserve,examples.own_policy:Backlog]") == 0
    table = capsys.readouterr().out
    assert "`ppo_wwwserve`" in table and "`examples.own_policy:Backlog`" in table
    assert benchmark("episodes=4") == 2
    assert "specialist.json: was made with other settings" in capsys.readouterr().err
    (tmp_path / "mine/tiny/specialist.json").write_text("[]")
    assert benchmark() == 2
    assert "specialist.json: is not a benchmark entry; delete it" in capsys.readouterr().err


def test_one_error_names_all_entries_in_the_way_and_deleting_them_gives_a_table(done, capsys):
    assert benchmark("learners=[]", "policies=[paper]") == 0
    assert benchmark("learners=[]", "policies=[random]", "episodes=2") == 2
    for line in capsys.readouterr().err.splitlines():
        Path(line.partition(": ")[0]).unlink()
    assert benchmark("learners=[]", "policies=[random]", "episodes=2") == 0


def test_the_row_of_a_folder_that_was_exported_again_is_marked(done, capsys):
    for name, is_stale in ("ppo_wwwserve", False), ("ppo_general", True):
        shutil.copytree(folder_of(name), "exported", dirs_exist_ok=True)
        assert benchmark("learners=[]", "tasks=[tiny]", *([] if is_stale else ["policies=[./exported]"])) == 0
        out = capsys.readouterr().out
        assert ("` (stale)" in out) == ("has changed since it was scored; delete mine/tiny/" in out) == is_stale


def test_a_class_is_scored_again_since_its_weights_may_have_changed(done):
    for _ in range(2):
        done.clear()
        assert benchmark("learners=[]", "tasks=[tiny]", "policies=[examples.own_policy:Backlog]") == 0
    assert done == ["tiny: examples.own_policy:Backlog"]
    assert benchmark("learners=[]", "tasks=[tiny]", "policies=[examples.own_policy:Backlog,nobody]") == 2
    assert Path("mine/tiny/examples_own_policy_Backlog.json").exists(), "a refused command deletes no entry"


def test_an_entry_that_another_run_finishes_first_is_not_replaced(done):
    settings = configure(run.Settings, ["benchmark=mine.yaml", "output=.", "tasks=[tiny]"], "benchmark")
    late = next(run.policy_jobs(settings))
    assert benchmark("learners=[]", "tasks=[tiny]", "episodes=2") == 0
    finished = late.path.read_bytes()
    with pytest.raises(ConfigError, match="was made with other settings"):
        late.work(late.path)
    assert late.path.read_bytes() == finished


def test_an_edited_payment_rule_is_refused_and_entries_of_other_source_are_announced(done, tmp_path, monkeypatch, capsys, caplog):
    monkeypatch.syspath_prepend(tmp_path)
    rule = tmp_path / "edited_payment.py"
    rule.write_text("def pay(sale):\n    return 1.0\n")
    task = TINY | {"set": ["env=tiny", "market=open", "market.payment=edited_payment:pay"]}
    Path("mine.yaml").write_text(yaml.safe_dump(MINE | {"report": "elastic", "tasks": {"tiny": task}}))
    assert benchmark("learners=[]") == benchmark("learners=[]") == 0
    assert len(done) == 1 and "stale" not in caplog.text
    rule.write_text("def pay(sale):\n    return 2.0\n")
    assert benchmark("learners=[]") == 2
    assert "user files of the market" in capsys.readouterr().err

    rule.write_text("def pay(sale):\n    return 1.0\n")
    edit(Path("mine/tiny/tuned_autoscaler.json"), lambda entry: entry.update(source_fingerprint="other"))
    assert benchmark("learners=[]") == 0
    assert "may be stale" in caplog.text


def test_a_training_in_other_drawn_markets_is_not_reused(done):
    def jobs(weight):
        learners = {"ppo": ["preset=node", f"drawn_markets.gpu_weight={weight}"]}
        tasks = {"open": TINY | {"set": ["market=open"]}}
        Path("mine.yaml").write_text(yaml.safe_dump(MINE | {"learners": learners, "tasks": tasks}))
        return list(run.training_jobs(configure(run.Settings, ["benchmark=mine.yaml", "output=.", "seeds=1"], "benchmark"), 1))

    [job] = jobs(1)
    _, facts = job.work.args[1][job.path]
    entries.write_results(job.path, facts | {"welfare": [1.0]})
    assert not jobs(1)
    with pytest.raises(ConfigError, match="was made with other settings"):
        jobs(2)


def test_seeds_of_different_settings_are_not_averaged(tmp_path):
    for seed in range(2):
        entry = {"name": "ppo", "seed": seed, "settings": f"digest {seed}", "welfare": [1.0]}
        entries.write_results(tmp_path / "tiny" / f"ppo.seed_{seed}.json", entry)
    with pytest.raises(ConfigError, match="entries of ppo were made with different settings"):
        scores.read(tmp_path, {"tiny": Task(**TINY)}, old=True)


def test_a_refusal_names_the_setting_of_a_provider_that_differs():
    three, four = (stored.game_facts(Task("?", ["env=tiny", f"env.providers.0.count={count}"])) for count in (3, 4))
    assert stored.difference(three, four) == "other settings: env.providers.0.count is 3, not 4"


def test_another_content_of_a_trace_is_another_setting(tmp_path):
    trace, digests = tmp_path / "trace.csv", set()
    for tokens in (5, 50):
        trace.write_text(f"arrival_s,prompt_tokens,output_tokens\n0,5,{tokens}\n")
        task = Task("?", ["env=trace-azure", f"env.providers.0.demand.trace={trace}"], 2)
        digests.add(stored.game_facts(task)["market_inputs"])
    assert len(digests) == 2


@pytest.mark.parametrize(
    ("word", "error"),
    [
        ("tasks=[tini]", "did you mean tiny"),
        ("learners=[pp0]", "did you mean ppo"),
        ("policies=[nobody]", "there is no nobody"),
        ("policies=[ppo_wwwserve,policies_trained/ppo_wwwserve]", "have the same name"),
    ],
)
def test_a_wrong_name_is_refused_before_any_work(done, capsys, word, error):
    assert benchmark(word) == 2
    assert error in capsys.readouterr().err and not done


def test_a_policy_of_another_task_names_the_difference(capsys):
    entries.play(Task("?", ["env=trust"], 2).simulation, load("ppo_wwwserve"), 2)
    assert "in trust they answer with little effort" in capsys.readouterr().err


def test_the_interval_of_a_score_holds_the_luck_of_trainings_and_not_that_of_episodes():
    zero = np.array([100.0, 5000.0, 900.0])
    assert on_scale([zero + 2, zero + 6], zero, zero + 10) == pytest.approx((0.4, -2.141, 2.941), abs=1e-3)


def test_effort_welfare_and_cost_by_hand():
    def result(rule, learned, careless):
        trainings = [{"seed": 0, "welfare": [learned] * 2, "hosted": 10, "careless": count} for count in careless]
        return TaskResult(Task(**TINY), {"specialist": [{"welfare": [rule] * 2, "hosted": 20}], "ppo": trainings})

    found = mechanisms.mechanisms({"none": result(200, 50, [8, 9]), "duels": result(180, 160, [1, 3])})["duels"]
    assert (*found.effort, found.welfare.point, found.cost.point, found.trade) == pytest.approx((0.8, 0.7, 0.9, 0.8, 0.1, 0.5))


def test_a_policy_keeps_one_row_when_a_namesake_comes_and_goes(done, tmp_path):
    for day, shipped in ("monday", "ppo_wwwserve"), ("tuesday", "ppo_wwwserve-2"):
        shutil.copytree(folder_of(shipped), tmp_path / day / "own")
    for policies, rows in ("monday/own", 1), ("monday/own,tuesday/own", 2), ("tuesday/own", 2):
        benchmark("learners=[]", "tasks=[tiny]", f"policies=[{policies}]")
        assert (tmp_path / "mine/table.md").read_text().count("own`") == rows


def test_the_competing_benchmark_plays_the_episodes_of_the_published_baselines(done, capsys):
    assert run.main(["benchmark=competing", "episodes=2", "output=.", "policies=[policies_trained/ppo_provider]"]) == 0
    rules = kept("simulator/algorithms")["competing/rules"]
    settings = configure(run.Settings, ["benchmark=competing"], "benchmark")
    results = scores.read(Path("competing"), settings.chosen_tasks)
    for task, key in ("market", "welfare"), ("owner", "owner_reward"):
        rewards = rules["tuned_pricing_rule"][key]
        assert results[task].task.episodes == len(rewards)
        assert results[task].column("tuned_pricing_rule")[0] == pytest.approx(rewards[:2], abs=0.06)
    [row] = [line for line in capsys.readouterr().out.splitlines() if line.startswith("| `ppo_provider`")]
    gain = (results["owner"].column("ppo_provider") - results["owner"].column("tuned_pricing_rule")).mean()
    assert row.split("|")[-2].split()[0] == f"{gain:+,.0f}"
