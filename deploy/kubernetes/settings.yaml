# Settings of the node that differ from conf/live/node.yaml
listen: 0.0.0.0:9000
data_dir: /var/lib/wwwserve/node
api:
  keys_file: /etc/wwwserve-keys/users.keys
engine:
  url: dns+http://vllm:8000 # one engine for each ready pod
  profile: l4_qwen3_8b # first guess of a replica's speed
  # without these two, the node only routes
  max_replicas: 3 # at most as many as the cluster has GPUs for
  scale_command: [kubectl, scale, deployment/vllm, "--replicas={replicas}"]
