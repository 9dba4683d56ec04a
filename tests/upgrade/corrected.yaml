# Results of a release that have changed on purpose. A generated file needs no entry: its true result decides.
# Under each reason, shell patterns match whole lines of compare.py's output.
0.10.0:
  A counter plays its increases, as in 0.9.0:
    - "counts: *counter over *: mean rate * -> 0.33??; digest *"
    - "counts: counter over 4 days, CloudWatch: mean rate * -> 0.005635; digest *"
  A missed sample repeats the one before it, as in 0.9.0:
    - "counts: short gap, *, zero_gaps=True: mean rate * -> 0.3???; digest *"
    - "counts: sparse, *: mean rate * -> 0.3327; digest *"
  Gauges are not demand, as in 0.9.0:
    - "counts: running beside chat: mean rate * -> 0.3296; digest *"
    - "counts: waiting beside chat: mean rate * -> 0.3296; digest *"
    - "counts: memory beside chat: mean rate * -> 0.3296; digest *"
  The paths of 0.9.0 work again:
    - "shipped: market*legacy/wwwserve*: refused -> accepted"
    - "shipped: * envs/wwwserve/*.csv: refused -> accepted"
  Benchmarks include the rules that were tuned in their own market:
    - "shipped: benchmark *: policies * -> *pricing_autoscaler*"
  SIGHUP applies API keys, whatever else is rejected:
    - "reload: *: revoked key 200 -> 403; deleted key 200 -> 401; added key 401 -> 200"
    - "reload: invalid line of keys: revoked key 200 -> 403; deleted key 200 -> 401"
    - "reload: a class that imports only once: revoked key 200 -> 403; *; log not reloaded -> reloaded; *"
  Every member keeps a copy of the ledger:
    - "shipped: live *: ledger.follow False -> True"
0.11.0:
  Cooperating providers no longer learn a cartel by default:
    - "shipped: agents *: heads None -> ${learned_heads:}"
  Runs in the open market learn the quote, and the published benchmark keeps the formula:
    - "shipped: preset=finetune: quote_search.share 0.0 -> 1.0"
    - "shipped: benchmark *open*: learners.ppo * -> *quote_search.share=0*"
0.13.0:
  The columns of requests.csv are where 0.12.0 had them, and the new ones come last:
    - "outputs: * > requests.csv > attained: column 25 -> column 23"
    - "outputs: * > requests.csv > due: column 26 -> column 24"
    - "outputs: * > requests.csv > turned_away: column 27 -> column 25"
    - "outputs: * > requests.csv > max_tokens: column 23 -> column 26"
    - "outputs: * > requests.csv > application: column 24 -> column 27"
  So is the column eval/sweep_score of metrics.csv:
    - "outputs: training > metrics.csv > eval/sweep_score: column * -> column *"
    - "outputs: training > metrics.csv > eval/lead*: column * -> column *"
  A script may choose its own CUDA toolkit, so it starts with DeepGEMM, as in 0.12.0:
    - "outputs: engine > *_command > environment > VLLM_USE_DEEP_GEMM: removed"
  A client may lower its own priority, as in 0.12.0:
    - "outputs: engine > * lowered priority > *priority: 2 -> 100"
  After a final 500 the engine gets a request for one token; if it serves that, the failed request is no miss and no fault:
    - "outputs: node > /metrics > wwwserve_key_requests_total > result=missed: removed"
    - "outputs: node > /status > faults > users: removed"
    - "outputs: engine > start_command > POST /v1/chat/completions: added"
0.14.0:
  The request that follows a final 500 has the size of the failed one, so an engine that is short of memory fails it too:
    - "outputs: engine > start_command > POST /v1/chat/completions > body > messages: *Hi* -> *Say OK*"
    - "outputs: engine > start_command > POST /v1/chat/completions > body > max_tokens: 1 -> 8"
0.16.0:
  Selfish PPO in the open market trains longer and among rivals, and the published benchmark keeps self-play:
    - "shipped: agents *ppo*: steps * -> *among_rivals:11_000_000,3_000_000*; ent_coef * -> *among_rivals:0.001,0.003*"
    - "shipped: benchmark *open*: learners.ppo * -> *agents.league=null*"
