# Two nodes with fake engines, which need no GPU:  docker compose -f deploy/docker-compose.yaml up --build
# Add a third with vLLM on a local GPU:            docker compose -f deploy/docker-compose.yaml --profile gpu up --build
# The API is at http://127.0.0.1:9000/v1, and the dashboard at http://127.0.0.1:9000/
# The nodes ask for no API key, since their ports are published on loopback only.
name: wwwserve

x-node: &node
  image: wwwserve-node
  pull_policy: never # node-a builds it; several builds of one tag would race
  restart: unless-stopped # after a reboot, node-b may start first; it retries until node-a is up
  stop_grace_period: 45s # limits.shutdown_grace_s, plus time to settle payments
  networks: [market]

services:
  node-a: # creates the network and runs its ledger
    <<: *node
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    command:
      - serve
      - --engine=fake
      - --profile=l4_qwen3_8b
      - --listen=0.0.0.0:9000
      - --advertise=http://node-a:9000
      - --data-dir=/var/lib/wwwserve/node
      - peers.allowed_networks=[172.28.0.0/24]
      - api.keys_file=null
    volumes: ["node-a:/var/lib/wwwserve/node"]
    ports: ["127.0.0.1:9000:9000"]

  node-b:
    <<: *node
    command:
      - serve
      - --join
      - http://node-a:9000
      - --engine=fake
      - --profile=l4_qwen3_8b
      - --listen=0.0.0.0:9000
      - --advertise=http://node-b:9000
      - --data-dir=/var/lib/wwwserve/node
      - peers.allowed_networks=[172.28.0.0/24]
      - api.keys_file=null
    volumes: ["node-b:/var/lib/wwwserve/node"]
    ports: ["127.0.0.1:9001:9000"]
    depends_on:
      node-a: {condition: service_healthy}

  node-gpu:
    <<: *node
    profiles: [gpu]
    command:
      - serve
      - --join
      - http://node-a:9000
      - --engine=http://vllm:8000
      - --profile=l4_qwen3_8b
      - --listen=0.0.0.0:9000
      - --advertise=http://node-gpu:9000
      - --data-dir=/var/lib/wwwserve/node
      - peers.allowed_networks=[172.28.0.0/24]
      - api.keys_file=null
    volumes: ["node-gpu:/var/lib/wwwserve/node"]
    ports: ["127.0.0.1:9002:9000"]
    depends_on:
      node-a: {condition: service_healthy}

  vllm:
    image: vllm/vllm-openai:${VLLM_TAG:-v0.36.0} # the latest release that a node knows
    profiles: [gpu]
    restart: unless-stopped
    # use the fake engines' model name, so that any node can execute any request; the model's full context exceeds an L4
    command: ["--model", "${MODEL:-Qwen/Qwen3-8B}", "--served-model-name", "l4_qwen3_8b", "--max-model-len", "8192"]
    ipc: host # vLLM's processes share memory
    volumes: ["models:/root/.cache/huggingface"]
    networks: [market]
    deploy:
      resources:
        reservations:
          devices:
            - {driver: nvidia, count: 1, capabilities: [gpu]}
    healthcheck:
      test: ["CMD", "python3", "-c", "import urllib.request as r; r.build_opener(r.ProxyHandler({})).open('http://127.0.0.1:8000/health', timeout=2)"]
      interval: 10s
      timeout: 5s
      start_period: 15m # time to load the model
      retries: 3

networks:
  market:
    ipam:
      config:
        - subnet: 172.28.0.0/24 # fixed, so that peers.allowed_networks can name it

volumes:
  node-a:
  node-b:
  node-gpu:
  models:
