# live_bridge serve --config FILE: a file holds only what differs from here.
# Times are market seconds, which are real seconds at time_scale 1, unless they say "wall clock".
name: null                                    # shown on dashboards and in logs; null = the first 8 characters of the node's id
data_dir: .live_bridge                        # folder of the node's key, ledger and event log
listen: 127.0.0.1:9000                        # HOST:PORT; port 0 = any free port
advertise: null                               # URL at which peers reach this node; null = http://LISTEN, or no peers if that is all addresses, or if the node has not asked for any
join: []                                      # an invite token, or URLs of nodes of the network to join, of which one must answer; empty = create a network
network: wwwserve                             # name of the network; messages of other networks are rejected
market: null                                  # terms of the market: a name in conf/market, or a YAML file; null = those of the network or data_dir, else of the policy's training, else open
policy: null                                  # name or folder of a policy, or module:quote; null = ppo_node on a node that trades; on its own, ppo_fleet_v2 if it can release an engine, else ppo_general
slo_s:                                        # latency targets by service tier
  priority: 35                                # s from arrival to the last token; null = this tier is not offered
  default: null                               # s from arrival to the last token; null = this tier is not offered
  flex: 300                                   # s from arrival to the last token; urgent tiers are served first
ttft_s:                                       # objectives for the time to the first token by service tier, or one number for all
  priority: null                              # s to a stream's first token, for admission, routing and metrics; null = no objective
  default: null                               # s to a stream's first token; null = no objective
  flex: null                                  # s to a stream's first token; null = no objective
tpot_s:                                       # objectives for the time per output token by service tier, or one number for all
  priority: null                              # s per further token, on average; null = no objective
  default: null                               # s per further token, on average; null = no objective
  flex: null                                  # s per further token, on average; null = no objective
service_tier: flex                            # priority | default | flex: tier of requests that name none
decision_interval_s: 5                        # s between decisions of the policy; 20 if an engine can be released
tick_s: 1                                     # s between updates of stake, waiting requests and averages
time_scale: 1                                 # market seconds per wall-clock second; other than 1 only with fake engines, which need the same --time-scale if launched
engines: []                                   # several engines: URLs, or mappings with url and what differs from the settings under `engine`
engine:
  kind: auto                                  # vllm | sglang | llamacpp | openai | fake | paced; auto = ask the engine
  url: http://127.0.0.1:8000                  # URL of the engine; dns+http://NAME:PORT = one engine for each address of NAME; a fake one is started inside the node, and a paced one is launched there
  name: null                                  # in metrics and commands; null = HOST:PORT
  replicas: []                                # URLs of further engines with the same settings, and no replica set: a short way to write `engines`
  aliases: []                                 # further names under which the node offers the engine's model
  cost_per_hour: 1                            # what stopping the engine saves, in any currency; unless you set it, the price of a profile that you name, in dollars or in the currency of the other engines
  profile: l4_qwen3_8b                        # first guess of the engine's speed and size: a name in conf/serving, a YAML file, or GPU:MODEL
  learn_profile: true                         # correct the profile by the requests that the engine serves, and keep it in data_dir
  stream_usage: final                         # token counts that the node asks for in a stream: final | continuous (in each event) | none
  api_key_file: null                          # file with the API key that the engine asks for; null = VLLM_API_KEY, for an engine that the node starts
  metrics_interval_s: 1                       # s (wall clock) between readings of the engine's metrics
  metrics_max_age_s: 5                        # s (wall clock) after which a reading is no longer used
  connect_timeout_s: 5                        # s (wall clock) to connect
  first_byte_timeout_s: 600                   # s (wall clock) until an answer begins
  idle_timeout_s: 120                         # s (wall clock) between two pieces of an answer
  priority_scheduling: false                  # vLLM runs with --scheduling-policy priority: tell it the service tier of each request
  max_num_seqs: null                          # requests that each engine runs at once; null = vLLM's default for the card in the profile's name, or as measured
  max_num_batched_tokens: null                # tokens that a step of the engine may compute; null = vLLM's default for the card in the profile's name, or as measured
  launch_model: null                          # model for which the node starts vLLM itself
  launch_args: []                             # further arguments of vLLM, with launch_model or a paced engine
  python: python                              # Python interpreter that has vLLM, for launch_model or a paced engine; python = that on the PATH, the node's own, or that of `make vllm`
  launch_command: []                          # arguments of any server that the node runs as its child, such as [llama-server, -m, model.gguf]
  start_command: []                           # arguments of a command that starts the engine, such as [docker, start, vllm]; it may stay in the foreground
  stop_command: []                            # and of one that stops it
  scale_command: []                           # with a dns+ url: arguments of a command that sets the number of replicas, such as [kubectl, scale, deployment/vllm, "--replicas={replicas}"]
  max_replicas: null                          # the largest number that it is given; a node uses at most 200
  release: null                               # stop | sleep (vLLM's sleep mode; a fake engine wakes in its profile's start_s) | never; null = stop with a stop_command or scale_command, otherwise never
  start_timeout_s: 900                        # s (wall clock) from the beginning of a start until the engine must answer
  stop_timeout_s: 120                         # s (wall clock) that a stop may take
  silence_timeout_s: 60                       # s (wall clock) without an answer or a token after which the node restarts the engine; its requests end after half of that
  release_after_idle_s: null                  # s without a request after which the engine is released; the next request starts it; null = the policy decides
  gpu: null                                   # any name; engines with the same one never run at once, and take turns as requests arrive
  max_turn_s: 30                              # s for which the engine admits requests while others wait for its gpu
  fake_seed: 0                                # seed for the lengths of a fake engine's answers
  paced_slowdown: 1                           # time of a paced engine's step over that of its profile: 1.3 = 30 % slower
  paced_noise: 0                              # standard deviation of that time over its mean
capacity:
  target_attainment: null                     # share of requests that meet their objectives, for which the node runs the cheapest engines; null = 0.99
  miss_worth_s: null                          # s of an average engine's time that one missed objective is worth, instead of a target and its floor
  miss_cost: null                             # what you would pay to avoid one miss, such as 0.005 dollars: the node weighs misses against cost_per_hour, and has no default target; null = as the market or the policy's training implies
  markup: null                                # share by which a node that trades raises the cost that it publishes, so that peers can rank equal engines; null = random, up to 0.2
  headroom: null                              # goodput that runs under a target, over the recent peak or a market's forecast; raise it against sudden steps; null = 1.2, and 1.1 for a market
  reserve: null                               # what sizes the market's reserve on a provider: formula, learned, fallback (the policy decides, and the reserve returns after misses), or the folder of a trained one; a headroom that you set stays a lower bound; null = learned, or formula if you set headroom
  make_or_buy: null                           # stop buying what the own engine would make for less, judged by the bills, where peers set prices; null = true on a provider with a target, unless its card advises otherwise under as_trained
  check_prices: true                          # a target discounts only a fair price, and the rest of an ask counts in full; false = it discounts every price
  as_trained: null                            # follow the card of the policy for what you have not set: role, objectives, interval, limits and reserve; limits only veto it, and the default provider takes over outside its training; null = for any trained policy that you name, except ppo_node, ppo_node_v1 and ppo_provider_v4
  dry_run: false                              # release nothing, and report what the policy would have released
  min_running: null                           # engines of each model that are never released; with 0, a request may wait for a start; null = 1, or 0 with release_after_idle_s, and for the only engine of a provider unless you set its target
  min_attainment: 0.8                         # share of the last 50 requests in time, below which all engines start
  all_on_s: 300                               # s for which they then stay on, as after a failure of the policy
  max_starts_per_hour: 6                      # of each engine; after that many it is not released again
trade:
  price: []                                   # credits per million tokens that this node charges, such as [{model: NAME, prompt: 20, output: 80}]; an entry without model is for all others; empty = the policy sets them
  min_price: []                               # the least that the policy may ask, in the format of trade.price
  max_price: []                               # the most that this node pays, in the format of trade.price; empty = the market's miss_price per request, plus a 400th of it per token
  budget_per_day: null                        # credits that this node may spend per day (UTC, wall clock); null = no limit
  max_owed: null                              # credits owed to this node at which it stops selling until a settlement; null = no limit
  max_uncleared: null                         # credits that one buyer may owe this node by voucher, beyond which it needs an escrow; 0 = escrows only; null = a fifth of that buyer's line
api:
  keys_file: null                             # file of API keys, made by `live_bridge keys add`; null = no key needed, which you must set by name to serve other hosts
  share_prefix_cache: false                   # true = all keys share the prefix cache, as for one system prompt, and can confirm guesses at each other's prompts
  default_max_tokens: 1024                    # limit that fixed prices and API keys assume for a request that states none; it caps no answer or forecast
  resume_streams: false                       # let another provider finish a streamed answer that breaks off; chats need vLLM or SGLang everywhere
  max_silence_s: 30                           # s (wall clock) within which a silent stream gets a comment, so that proxies keep it; null = never
  stream_comments: true                       # false = blank lines replace a stream's comments, on which azure-ai-inference fails with `SSE event not supported`
  cors_origins: []                            # websites and apps whose scripts may use the node, such as https://chat.example.org or app://obsidian.md; "*" = all
peers:
  allowed_networks: [127.0.0.0/8, "::1/128"]  # networks in which addresses of peers may lie
  signature_ttl_s: 30                         # s (wall clock) for which a signed message is valid
  max_peers: 1000                             # peers to remember
  max_retries: 1                              # further executors to try when one fails before its first byte
  allowed_fields: null                        # restricted request fields that peers may send to this node's engine, such as prompt_logprobs; "*" = all; null = all in a pool, otherwise none
  require_max_tokens: false                   # decline peers' requests that set no limit on the length of the answer
members:
  address: null                               # HOST:PORT at which members reach this node; without a token it founds an invite-only network; null = as last time, or through relays
  listen: null                                # HOST:PORT for members' connections; null = the port of members.address on all interfaces
  relay_mbps: 100                             # Mbit/s that this node relays for each member; 0 = relay nothing
audits:
  share: 0                                    # share of peers' greedy answers that the own engine checks for the right model; needs vLLM
  max_prompt_tokens: 512                      # longer prompts are not audited
  max_answer_tokens: 64                       # tokens at the start of an answer that are checked
  avoid_s: 3600                               # s (wall clock) for which a peer that fails repeatedly gets no requests
ledger:
  url: null                                   # URL of the network's ledger; null = ask the node that is joined, or create one
  storage: sqlite                             # sqlite | memory | postgres, for a node that creates a network
  dsn: null                                   # address of the PostgreSQL server
  escrow_ttl_s: 900                           # s after which credit in escrow for work that never came is refunded
  follow: true                                # keep a verified copy of an invite-only network's ledger, to restart without the keeper; its successor always does
  credits_per_unit: null                      # rate of credits to the currency of cost_per_hour, for a node that creates a network; null = 400, or miss_price over a capacity.miss_cost that you set
duels:
  judging_enabled: true                       # judge duels of peers with the engine's model; very small models cannot tell which answer is better
limits:
  max_header_kb: 32                           # of a request's headers
  max_body_mb: 64                             # of a request's body
  max_queue_mb: 1024                          # of the bodies of all requests that arrive, wait or run
  header_timeout_s: 60                        # s (wall clock) to send the headers; a busy batch client opens its connections long before
  body_timeout_s: 30                          # s (wall clock) in which a body must grow by 1 kB/s
  keepalive_timeout_s: 75                     # s (wall clock) for which an idle connection is kept; 0 = each response closes it
  max_connections: 32768                      # connections at once
  max_waiting: 30000                          # requests of a tier and more urgent ones that wait for an engine; null = reject none, not even late ones
  reject_late: null                           # slo_s is a deadline also for requests that name no tier; null = if you set service_tier or its slo_s
  wait_for_start: null                        # such a request has no deadline while an engine for it is released or starting; null = unless you set reject_late
  admission: null                             # keep batches fast enough, and set back requests that can no longer be in time; null = if ttft_s or tpot_s is set
  reject_set_back: false                      # answer such a request with 429 instead of serving it from spare capacity
  shutdown_grace_s: 27                        # s (wall clock) for unfinished answers after SIGTERM; the node ends 3 s later at the latest
tls:
  cert_file: null                             # PEM file of the certificate; null = plain HTTP
  key_file: null                              # PEM file of its key; null = it is in cert_file
  ca_file: null                               # PEM file of further certificate authorities that peers' certificates may come from
log:
  level: info                                 # debug | info | warning | error
  file: null                                  # file for JSON lines; null = standard error
event_log:
  max_mb: 2000                                # MB of closed files, of which the oldest are deleted first; null = no limit
  retention_days: null                        # days (wall clock) for which closed files are kept; null = no limit
