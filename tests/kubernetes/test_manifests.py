"""What the cluster cannot show, since a mock stands in for vLLM. These need no guest."""

import re

import yaml

from tests.deploy.boot import ROOT

_, DEPLOYMENT = yaml.safe_load_all((ROOT / "deploy/kubernetes/vllm.yaml").read_text(encoding="utf-8"))
POD = DEPLOYMENT["spec"]["template"]["spec"]
(VLLM,) = POD["containers"]


def test_vllm_has_the_release_and_the_model_of_the_compose_file():
    text = (ROOT / "deploy/docker-compose.yaml").read_text(encoding="utf-8")
    compose = yaml.safe_load(re.sub(r"\$\{\w+:-(.*?)}", r"\1", text))["services"]["vllm"]
    assert (VLLM["image"], VLLM["args"][0]) == (compose["image"], compose["command"][1])


def test_kubernetes_waits_for_the_whole_drain():
    flags = dict(arg.split("=") for arg in VLLM["args"][1:])
    drain_s = VLLM["lifecycle"]["preStop"]["sleep"]["seconds"] + int(flags["--shutdown-timeout"])
    assert POD["terminationGracePeriodSeconds"] > drain_s
