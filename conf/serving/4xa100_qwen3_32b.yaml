# Qwen3-32B on four A100-80 SXM (tensor parallel 4), bf16, vLLM V1
weight_read_s: 0.0147                     # s, floor of an iteration
compute_fixed_s: 0.0062                    # s, fixed part of a compute-bound iteration
token_s: 7.533e-05                  # s per token computed
sequence_s: 6.9e-05                    # s per decoding request
kv_read_s: 5.833e-08                  # s per KV token read by decoding requests
prefill_fixed_s: 0.002                      # s added by any prefill
prefill_attention_s: 0.0                        # s per prefill token x context token
http_overhead_s: 0.006                      # s per request outside the engine
kv_blocks: 56180                # 16-token blocks
max_num_seqs: 256               # requests running at once
max_num_batched_tokens: 2048    # tokens an iteration may compute
quality: 0.58                   # log-odds against the mean opponent; extrapolated: 0.15 a doubling of size above 8B, as from 4B to 8B
async_scheduling: 0             # 1 = an iteration is planned a step ahead
cost_per_hour: 10.96            # dollars; source: RunPod's serverless flex rate
start_s: 98                     # s; source: vLLM's blog on sleep mode, cold start on four GPUs
provenance: roofline                  # measured | derived | roofline
error: 0.25                     # share, not measured: an estimate
source: "a100_qwen3_32b scaled: a, a2, b, d, e by 1/4 at a parallel efficiency of 0.75 (assumed, for the all-reduce), c kept; KV: 4 x (0.9 of memory - 2 GB) - weights"
corrections:                    # [in engine_model 1, in engine_model 2]
  prefill_attention_s: [0.0, 2.53e-09]    # token_s x 2 x 64 layers x 64 heads x 128 / 31.2 G weights
  async_scheduling: [0, 1]                # vLLM's default since 0.14
