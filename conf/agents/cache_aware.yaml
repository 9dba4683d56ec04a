# Load balancer: vllm-router's default, which follows known prefixes while the load is even
name: cache_aware
