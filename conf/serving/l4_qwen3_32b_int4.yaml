# Qwen3-32B on one L4-24, int4 weights, vLLM V1
weight_read_s: 0.072                      # s, floor of an iteration
compute_fixed_s: 0.0                       # s, fixed part of a compute-bound iteration
token_s: 0.001429                   # s per token computed
sequence_s: 0.0                        # s per decoding request
kv_read_s: 9.766e-07                  # s per KV token read by decoding requests
prefill_fixed_s: 0.0                        # s added by any prefill
prefill_attention_s: 0.0                        # s per prefill token x context token
http_overhead_s: 0.006                      # s per request outside the engine
kv_blocks: 543                  # 16-token blocks: an answer of 8,192 tokens just fits
max_num_seqs: 256               # requests running at once
max_num_batched_tokens: 2048    # tokens an iteration may compute
quality: 0.38                   # log-odds against the mean opponent; as bf16 (0.58, extrapolated) less 0.20, the published int4 loss on 8B
async_scheduling: 0             # 1 = an iteration is planned a step ahead
cost_per_hour: 0.68             # dollars; estimated from RunPod's flex rates for similar cards
provenance: roofline                  # measured | derived | roofline
error: 0.2                      # share, not measured: an estimate
source: "roofline: 0.90 of memory bandwidth for weights, 0.92 for KV, 0.9 ms + 12 us a layer, 45 TFLOP/s bf16; through its decode steps at batch 1 and 32 (context 1024) and its prefill rate"
corrections:                    # [in engine_model 1, in engine_model 2]
  sequence_s: [0.0, 0.000122]             # 0.17 % of weight_read_s, as on profiled cards
  kv_read_s: [9.766e-07, 9.5e-07]         # 256 KiB at 0.92 of 300 GB/s
  prefill_attention_s: [0.0, 4.8e-08]     # token_s x 2 x 64 layers x 64 heads x 128 / 31.2 G weights
  kv_blocks: [543, 268]                   # 1.15 GB less: an L4 with Qwen3-8B had 1,698 blocks (arnavsriva/qwen3-vllm-ablation)
  async_scheduling: [0, 1]                # vLLM's default since 0.14
