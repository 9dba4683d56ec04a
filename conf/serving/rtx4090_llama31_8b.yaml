# Llama-3.1-8B on one RTX 4090-24, bf16, vLLM V1
weight_read_s: 0.01695                    # s, floor of an iteration
compute_fixed_s: 0.00888                   # s, fixed part of a compute-bound iteration
token_s: 7.7e-05                    # s per token computed
sequence_s: 4.1e-05                    # s per decoding request
kv_read_s: 1.39e-07                   # s per KV token read by decoding requests
prefill_fixed_s: 0.0                        # s added by any prefill
prefill_attention_s: 5.1e-09                    # s per prefill token x context token
http_overhead_s: 0.006                      # s per request outside the engine
kv_blocks: 2587                 # 16-token blocks
max_num_seqs: 256               # requests running at once
max_num_batched_tokens: 2048    # tokens an iteration may compute
quality: -0.3                   # log-odds against the mean opponent; guess: answers without thinking, above Qwen3-0.6B
async_scheduling: 0             # 1 = an iteration is planned a step ahead
cost_per_hour: 1.12             # dollars; source: RunPod's serverless flex rate
provenance: measured                  # measured | derived | roofline
error: 0.03                     # share, measured by benchmarks.fidelity: median in throughput or TPOT, the larger
source: "LLMServingSim, vLLM profile of this card and KV blocks of its recorded run; that run's latencies are met within 3.3 %"
corrections:                    # [in engine_model 1, in engine_model 2]
  async_scheduling: [0, 1]                # vLLM's default since 0.14
