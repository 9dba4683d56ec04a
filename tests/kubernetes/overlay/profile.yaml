# A mock with four places and 25 ms per token, which a few clients saturate
weight_read_s: 0.025
compute_fixed_s: 0.0
token_s: 1.0e-05
sequence_s: 0.0
kv_read_s: 1.0e-09
prefill_fixed_s: 0.0
prefill_attention_s: 0.0
http_overhead_s: 0.006
kv_blocks: 2048
max_num_seqs: 4
max_num_batched_tokens: 2048
quality: 0.0
async_scheduling: 0
start_s: 10
provenance: derived
error: 0.0
source: "made up for tests"
