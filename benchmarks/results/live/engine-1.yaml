# Measured at http://127.0.0.1:37961
weight_read_s: 0.01894          # s, floor of an iteration
compute_fixed_s: 0.01894        # s, fixed part of a compute-bound iteration
token_s: 0.000649               # s per token computed
sequence_s: 0.0002168           # s per decoding request
kv_read_s: 1.451e-06            # s per KV token read by decoding requests
prefill_fixed_s: 0.007183       # s added by any prefill
prefill_attention_s: 2.914e-07  # s per prefill token x context token
http_overhead_s: 0.002478       # s per request outside the engine
kv_blocks: 9360                 # 16-token blocks
max_num_seqs: 64                # requests running at once
max_num_batched_tokens: 2048    # tokens an iteration may compute
quality: 0.0                    # log-odds against the mean opponent; not measured here
provenance: measured            # measured | derived | roofline
error: 0.049                    # share, expected error of an iteration time
source: "live_bridge calibrate on 2026-12-27: vLLM 0.32.0, model m; idle sweep, 178 requests at 0.5 of capacity, judged on 58 others"
start_s: 32  # s until all engines served again
