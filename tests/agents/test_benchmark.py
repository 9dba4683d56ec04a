"""`wwwserve benchmark`: entries, reruns, submissions and scores."""

import errno
import json
import shlex
import shutil
from pathlib import Path

import numpy as np
import pytest
import yaml

from benchmarks.published import kept
from wwwserve.agents.benchmark import entries, reports, run, scores
from wwwserve.agents.benchmark.scores import TaskResult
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


def test_a_fine_tuning_of_0_9_0_keeps_its_entry_unless_it_now_keeps_limits(done, tmp_path):
    def planned(*overrides):
        tasks = {"tiny": TINY | {"set": ["env=tiny", "market=open"]}}
        learners = {"tuned": ["preset=finetune", *overrides]}
        (tmp_path / "mine.yaml").write_text(yaml.safe_dump(MINE | {"tasks": tasks, "learners": learners}))
        return [
            job.label for job in run.training_jobs(configure(run.Settings, ["benchmark=mine.yaml", "output=."], "benchmark"), 1)
        ]

    entry = {"name": "tuned", "seed": 0, "welfare": [], "settings": "7646ac654f1bc71f07c0", "fingerprint": "9180fffefcc7e37a349f"}
    (tmp_path / "mine/tiny").mkdir(parents=True)
    (tmp_path / "mine/tiny/tuned.seed_0.json").write_text(json.dumps(entry))
    assert planned() == ["tiny: tuned.seed_1"]
    with pytest.raises(ConfigError, match="other settings"):
        planned("finetune.keep_limits=true")


def test_a_training_of_0_11_0_gets_more_seeds_without_the_quote_search(done):
    tasks = {"tiny": TINY | {"set": ["env=tiny", "market=open"]}}
    Path("mine.yaml").write_text(yaml.safe_dump(MINE | {"tasks": tasks, "learners": {"ppo": ["agents=ppo"]}}))
    entry = {"name": "ppo", "seed": 0, "welfare": [], "settings": "8a9fa19f5874d38f19ff", "fingerprint": "665a9682d9a4dbed4ec0"}
    Path("mine/tiny").mkdir(parents=True)
    Path("mine/tiny/ppo.seed_0.json").write_text(json.dumps(entry))
    [job] = run.training_jobs(configure(run.Settings, ["benchmark=mine.yaml", "output=."], "benchmark"), 1)
    training = configure(RunConfig, job.work.args[0])
    assert (training.seed, training.quote_search.share) == (1, 0)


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
    assert entries.play(entries.Task(**TINY).simulation, load(again.policy, seed=FIRST_SEED), 3)["welfare"] == entry["welfare"]


def test_a_folder_and_a_class_are_scored_and_never_mixed_with_other_settings(done, tmp_path, capsys):
    assert benchmark("learners=[]", "policies=[policies_trained/ppo_wwwserve,examples.own_policy:Backlog]") == 0
    table = capsys.readouterr().out
    assert "`ppo_wwwserve`" in table and "`examples.own_policy:Backlog`" in table
    assert benchmark("episodes=4") == 2
    assert "specialist.json: was made with other settings" in capsys.readouterr().err
    (tmp_path / "mine/tiny/specialist.json").write_text('{"name": "spec')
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


def test_an_edited_payment_rule_is_refused_and_released_entries_are_announced(done, tmp_path, monkeypatch, capsys, caplog):
    monkeypatch.syspath_prepend(tmp_path)
    rule = tmp_path / "edited_payment.py"
    rule.write_text("def pay(sale):\n    return 1.0\n")
    task = TINY | {"set": ["env=tiny", "market=open", "market.payment=edited_payment:pay"]}
    Path("mine.yaml").write_text(yaml.safe_dump(MINE | {"report": "elastic", "tasks": {"tiny": task}}))
    assert benchmark("learners=[]") == benchmark("learners=[]") == 0
    assert len(done) == 1 and "stale" not in caplog.text
    rule.write_text("def pay(sale):\n    return 2.0\n")
    assert benchmark("learners=[]") == 2
    assert "user files of the market; delete mine/tiny" in capsys.readouterr().err

    [path] = Path("mine/tiny").glob("*.json")
    entries.write_results(path, {key: value for key, value in entries.read_entry(path).items() if "fingerprint" not in key})
    assert benchmark("learners=[]") == 0
    assert "may be stale" in caplog.text


@pytest.mark.parametrize("settings", ["3b33e446c047efe13aeb", "a20f2e5c022a0b32d3c2"], ids=["0.8.0", "0.9.0"])
def test_released_entries_on_recorded_demand_stay_valid(done, settings):
    Path("load.csv").write_text("minute,requests\n" + "".join(f"{minute},{40 + minute % 7}\n" for minute in range(60)))
    market = ["env=recorded", "env.horizon_s=600", "env.arrivals_until_s=600", "market=open"]
    market += ["env.recorded.source=load.csv", "env.recorded.normalize=false"]
    entry = {"name": "tuned_autoscaler", "settings": settings, "welfare": [1, 2], "attainment": [1, 1], "gpu_cost": [1, 1]}
    Path("mine/own").mkdir(parents=True)
    Path("mine/own/tuned_autoscaler.json").write_text(json.dumps(entry | {"hosted": 1, "careless": 0, "duels": 0}))
    for changes, status in (([], 0), (["env.recorded.zero_gaps=true"], 2), (["env.recorded.values=rates"], 2)):
        tasks = {"own": TINY | {"set": market + changes, "episodes": 2}}
        Path("mine.yaml").write_text(yaml.safe_dump(MINE | {"report": "elastic", "tasks": tasks}))
        assert benchmark("learners=[]") == status
    assert not done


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
        scores.read(tmp_path, {"tiny": entries.Task(**TINY)})


def test_another_content_of_a_trace_is_another_setting(tmp_path):
    trace, digests = tmp_path / "trace.csv", set()
    for tokens in (5, 50):
        trace.write_text(f"arrival_s,prompt_tokens,output_tokens\n0,5,{tokens}\n")
        task = entries.Task("?", ["env=trace-azure", f"env.providers.0.demand.trace={trace}"], 2)
        digests.add(entries.settings_digest(task.simulation, 2, None))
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
    entries.play(entries.Task("?", ["env=trust"], 2).simulation, load("ppo_wwwserve"), 2)
    assert "in trust they answer with little effort" in capsys.readouterr().err


def test_the_interval_of_a_score_holds_the_luck_of_trainings_and_not_that_of_episodes():
    zero = np.array([100.0, 5000.0, 900.0])
    assert on_scale([zero + 2, zero + 6], zero, zero + 10) == pytest.approx((0.4, -2.141, 2.941), abs=1e-3)


def test_effort_welfare_and_cost_by_hand():
    def result(rule, learned, careless):
        trainings = [{"seed": 0, "welfare": [learned] * 2, "hosted": 10, "careless": count} for count in careless]
        return TaskResult(entries.Task(**TINY), {"specialist": [{"welfare": [rule] * 2, "hosted": 20}], "ppo": trainings})

    found = reports.mechanisms({"none": result(200, 50, [8, 9]), "duels": result(180, 160, [1, 3])})["duels"]
    assert (*found.effort, found.welfare.point, found.cost.point, found.trade) == pytest.approx((0.8, 0.7, 0.9, 0.8, 0.1, 0.5))


def test_a_policy_keeps_one_row_when_a_namesake_comes_and_goes(done, tmp_path):
    for day, shipped in ("monday", "ppo_wwwserve"), ("tuesday", "ppo_wwwserve-2"):
        shutil.copytree(folder_of(shipped), tmp_path / day / "own")
    for policies, rows in ("monday/own", 1), ("monday/own,tuesday/own", 2), ("tuesday/own", 2):
        benchmark("learners=[]", "tasks=[tiny]", f"policies=[{policies}]")
        assert (tmp_path / "mine/table.md").read_text().count("own`") == rows


def test_a_new_seed_takes_the_defaults_of_its_learners_entries(done, tmp_path):
    def planned(learners):
        tasks = {"tiny": TINY | {"set": ["env=tiny", "market=open"]}}
        (tmp_path / "mine.yaml").write_text(yaml.safe_dump(MINE | {"tasks": tasks, "learners": learners}))
        return next(run.training_jobs(configure(run.Settings, ["benchmark=mine.yaml", "output=."], "benchmark"), 1)).work.args

    [(path, (_, facts))] = planned({"ppo": ["quote_search.share=1"]})[1].items()
    path.parent.mkdir(parents=True)
    path.write_text(json.dumps(facts | {"welfare": [0] * 3}))
    assert configure(RunConfig, planned({"ppo": []})[0]).quote_search.share == 1


def test_the_competing_benchmark_plays_the_episodes_of_the_published_baselines(done, capsys):
    assert run.main(["benchmark=competing", "episodes=2", "output=.", "policies=[policies_trained/ppo_provider]"]) == 0
    published = kept("simulator/algorithms")["competing/rules"]
    settings = configure(run.Settings, ["benchmark=competing"], "benchmark")
    results = scores.read(Path("competing"), settings.chosen_tasks)
    for task, key in ("market", "welfare"), ("owner", "owner_reward"):
        rewards = published["tuned_pricing_rule"][key]
        assert results[task].task.episodes == len(rewards)
        assert results[task].column("tuned_pricing_rule")[0] == pytest.approx(rewards[:2], abs=0.06)
    [row] = [line for line in capsys.readouterr().out.splitlines() if line.startswith("| `ppo_provider`")]
    gain = (results["owner"].column("ppo_provider") - results["owner"].column("tuned_pricing_rule")).mean()
    assert row.split("|")[-2].split()[0] == f"{gain:+,.0f}"
