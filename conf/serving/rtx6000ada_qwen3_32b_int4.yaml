# Qwen3-32B on one RTX 6000 Ada-48, int4 weights, vLLM V1
weight_read_s: 0.02368                    # s, floor of an iteration
compute_fixed_s: 0.0                       # s, fixed part of a compute-bound iteration
token_s: 0.0004167                  # s per token computed
sequence_s: 0.0                        # s per decoding request
kv_read_s: 3.15e-07                   # s per KV token read by decoding requests
prefill_fixed_s: 0.0                        # s added by any prefill
prefill_attention_s: 0.0                        # s per prefill token x context token
http_overhead_s: 0.006                      # s per request outside the engine
kv_blocks: 6062                 # 16-token blocks
max_num_seqs: 256               # requests running at once
max_num_batched_tokens: 2048    # tokens an iteration may compute
quality: 0.38                   # log-odds against the mean opponent; as bf16 (0.58, extrapolated) less 0.20, the published int4 loss on 8B
async_scheduling: 0             # 1 = an iteration is planned a step ahead
cost_per_hour: 1.91             # dollars; estimated from RunPod's flex rates for similar cards
provenance: roofline                  # measured | derived | roofline
error: 0.2                      # share, not measured: an estimate
source: "roofline: 0.90 of memory bandwidth for weights, 0.92 for KV, 0.9 ms + 12 us a layer, 150 TFLOP/s bf16; through its decode steps at batch 1 and 32 (context 1024) and its prefill rate"
corrections:                    # [in engine_model 1, in engine_model 2]
  sequence_s: [0.0, 4.03e-05]             # 0.17 % of weight_read_s, as on profiled cards
  kv_read_s: [3.15e-07, 2.97e-07]         # 256 KiB at 0.92 of 960 GB/s
  prefill_attention_s: [0.0, 1.4e-08]     # token_s x 2 x 64 layers x 64 heads x 128 / 31.2 G weights
  async_scheduling: [0, 1]                # vLLM's default since 0.14
