"""The Dockerfile and the Compose file, under real Docker."""

import json
import re

import pytest

from tests.deploy.boot import IMPORT_BASE_IMAGE, SERVE_WHEELS
from tests.deploy.guest import chat, soon

pytestmark = pytest.mark.deploy
COMPOSE = "docker compose -f deploy/docker-compose.yaml"
NODE, DATA = "wwwserve-node serve --engine fake", "--data-dir /var/lib/wwwserve/node"
A, B, ALONE = 9000, 9001, 9100
DEFAULT_FOLDER, DATA_FOLDER = "/opt/wwwserve/.live_bridge", "/var/lib/wwwserve/node"
FORMER_LAYOUTS = {"0.14.0": "true", "0.15.0": f"ln -s {DATA_FOLDER} {DEFAULT_FOLDER}"}
"""Both images declare DATA_FOLDER as their volume."""


@pytest.fixture(scope="module")
def docker(guest):
    guest.run(f"systemctl start docker && {SERVE_WHEELS}")
    guest.run(IMPORT_BASE_IMAGE)
    guest.write(".live_bridge/node.key", "decoy")
    guest.run(f"{COMPOSE} up --build -d --wait && rm -r .live_bridge && cp -rT policies_trained/other/ppo_router /srv/mine")
    yield guest
    guest.run(f"docker rm -fv one; {COMPOSE} down -v")


@pytest.fixture(scope="module")
def former_images(docker):
    """Today's node in the folders and volumes of earlier images, as `former:RELEASE`."""
    for release, command in FORMER_LAYOUTS.items():
        changes = f"-c 'VOLUME {DATA_FOLDER}' -c 'WORKDIR /opt/wwwserve' -c 'USER wwwserve' -c 'ENTRYPOINT [\"live_bridge\"]'"
        docker.run(f"docker run --name layout -u 0 --entrypoint sh wwwserve-node -c 'rm {DEFAULT_FOLDER} && {command}'")
        docker.run(f"docker export layout | docker import {changes} - former:{release} && docker rm -v layout")


def identity(docker):
    soon(lambda: docker.is_ready(ALONE))
    return docker.run(f"curl -sf 127.0.0.1:{ALONE}/metrics | grep ^wwwserve_node_info")


def wait_for_trade(docker):
    soon(lambda: all('peers{status="alive"} 1' in docker.attempt(f"curl -s 127.0.0.1:{port}/metrics").stdout for port in (A, B)))
    burst = f"for _ in $(seq 60); do {chat(B, 60)} & done; wait"
    return soon(lambda: len(set(re.findall(r"x-served-by: (\w+)", docker.run(burst)))) == 2)


def start(docker, arguments):
    docker.run(
        f"docker rm -fv one; docker run -d --pull never --name one -p 127.0.0.1:{ALONE}:9000 {arguments} --listen 0.0.0.0:9000 "
        "api.keys_file=null"
    )


def state(docker, field):
    return docker.run(f"docker inspect -f '{{{{.State.{field}}}}}' one").strip()


def stop(docker):
    docker.run("docker stop -t 15 one")
    return int(state(docker, "ExitCode"))


def test_the_profile_for_a_gpu_is_valid(docker):
    assert "vllm" in docker.run(f"{COMPOSE} --profile gpu config --services").split()


def test_the_image_has_neither_tests_nor_a_key_of_the_checkout(docker):
    assert not docker.run(f"{COMPOSE} exec -T node-a sh -c 'ls -d tests; grep -rl decoy .live_bridge/ --include node.key; true'")


def test_two_containers_trade(docker):
    assert wait_for_trade(docker)


def test_they_trade_again_if_the_second_starts_first(docker):
    docker.run(f"{COMPOSE} stop && docker start wwwserve-node-b-1")
    soon(lambda: docker.is_ready(B))
    docker.run(f"{COMPOSE} start")
    assert wait_for_trade(docker)


def test_volumes_keep_the_identities(docker):
    identities = f"curl -sf 127.0.0.1:{A}/metrics 127.0.0.1:{B}/metrics | grep ^wwwserve_node_info"
    before = docker.run(identities)
    docker.run(f"{COMPOSE} down && {COMPOSE} up -d --wait")
    assert docker.run(identities) == before


@pytest.mark.usefixtures("former_images")
@pytest.mark.parametrize(
    ("release", "mount", "flags"),
    [
        pytest.param("0.14.0", f"/srv/data:{DEFAULT_FOLDER}", "", id="0.14.0, a folder at the default path"),
        pytest.param("0.14.0", f"named:{DATA_FOLDER}", DATA, id="0.14.0, a volume at --data-dir"),
        pytest.param("0.15.0", f"/srv/data:{DATA_FOLDER}", "", id="0.15.0, a folder behind the default path"),
    ],
)
def test_an_upgraded_image_shows_the_data_that_its_owner_has_mounted(docker, release, mount, flags):
    docker.run("docker rm -fv one; rm -rf /srv/data; install -d -o 1000 -g 1000 /srv/data")
    start(docker, f"-v {mount} former:{release} serve --engine fake {flags}")
    before = identity(docker)
    assert stop(docker) == 0
    start(docker, f"-v {mount} {NODE} {flags}")
    assert identity(docker) == before


@pytest.mark.usefixtures("former_images")
def test_compose_keeps_the_anonymous_volume_of_a_former_image_if_the_service_lists_its_path(docker):
    compose = "docker compose -p upgraded -f /srv/upgraded.yaml"
    service = {"command": "serve --engine fake --listen 0.0.0.0:9000 api.keys_file=null", "ports": [f"127.0.0.1:{ALONE}:9000"]}
    docker.run("docker rm -fv one")
    identities = set()
    try:
        for image in ({"image": "former:0.15.0"}, {"image": "wwwserve-node", "volumes": [DATA_FOLDER]}):
            docker.write("/srv/upgraded.yaml", json.dumps({"services": {"node": service | image}}))
            docker.run(f"{compose} up -d")
            identities.add(identity(docker))
    finally:
        docker.run(f"{compose} down -v")
    assert len(identities) == 1


@pytest.mark.parametrize(
    "arguments",
    [
        pytest.param(f"--read-only --cap-drop ALL {NODE} {DATA}", id="read-only root"),
        pytest.param(f"-v /srv/mine:/policy:ro {NODE} {DATA} --policy /policy --as-trained", id="own policy"),
        pytest.param(NODE, id="default data folder"),
        pytest.param(f"--user 1000680000:0 {NODE} {DATA}", id="any user id"),
        pytest.param(f"-e http_proxy=http://127.0.0.1:9 {NODE} {DATA}", id="http_proxy"),
    ],
)
def test_a_container_is_healthy_serves_and_stops(docker, arguments):
    start(docker, arguments)
    soon(lambda: state(docker, "Health.Status") != "starting")
    assert state(docker, "Health.Status") == "healthy", docker.run("docker logs one 2>&1")
    docker.run(chat(ALONE))
    assert stop(docker) == 0


def test_a_container_stops_during_its_start(docker):
    start(docker, f"{NODE} {DATA}")
    soon(lambda: docker.succeeds("grep -qE '^SigCgt:.*[4-7c-f]...$' /proc/$(docker inspect -f '{{.State.Pid}}' one)/status"))
    assert stop(docker) == 0
