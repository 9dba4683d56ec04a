# Defaults of all scenarios: a file names its parents in `defaults`, and sets only what differs
horizon_s: 1200             # s, length of an episode: every deadline lies inside
arrivals_until_s: 900       # s, no request arrives later
max_idle_s: null            # s for which an episode may outlast its arrivals; null = about what its deadlines need
decision_interval_s: 5      # s between decisions; training may use another interval (conf/agents)
min_providers: null         # fewest in an episode, drawn anew each time; null = all
mix_s: 450                  # s in which the mix of kinds of requests moves to another
tick_s: 1                   # s between periodic updates of stake, deadlines and waiting requests
request_slots: 8192         # requests that a network can hold at least; the table is larger where the demand needs it
duel_slots: 256             # the same for duels within duel_timeout_s
max_requests: null          # another, fixed size instead of request_slots; further requests fail, with a warning
max_duels: null             # the same for duel_slots; further duels are skipped, with a warning
length_predictor: null      # true: forecasts are true lengths with an error; false: recent answers; null = false in an elastic market
length_forecast_sigma: 0.5  # sigma of that predictor's log error; null = forecasts are max_tokens
size_estimator: null        # true: forecasts are a node's, by workload and prompt size; null = only where nodes are predicted
engine_jitter: 0.1          # engine coefficients vary by +- this an episode: the gap between simulator and hardware
engine_slowdown: 1          # true time of an iteration over what providers believe: 1.3 = 30 % slower than their profiles
engine_slowdown_spread: 1   # each episode draws that up to this factor off
max_in_flight: null         # requests per engine beyond which a load balancer rejects, like vLLM's --max-num-queued-reqs
buyers: null                # paying users, who choose a provider by its price or leave; docs/environment.md
limits:                     # of each provider's owner, as on a node; docs/capacity.md
  target_attainment: null   # share of requests in time; 0.99 is a trading node's default; null = none, and none of the next six
  headroom: 1.1             # goodput that the market keeps running, over its forecast demand
  min_running: 0            # 1 = the engine is never released
  min_attainment: 0.8       # share of the last 50 requests in time, below which the engine starts
  all_on_s: 300             # s for which it then stays on
  max_starts_per_hour: 6    # after that many it is not released again
  learn_profile: true       # providers learn their engine's true speed
  admission: null           # admission control; null = under a target, if a workload has ttft_s or tpot_s
  reject_set_back: false    # a request that can no longer be in time fails, instead of waiting for spare capacity
  reserve: formula          # what sizes the market's reserve: formula, learned, fallback, or the folder of a trained one; needs a target. With as_trained, null = as the card advises
  make_or_buy: null         # stop buying what the own engine makes for less; null = only where nodes are predicted; advised = as the card says; needs a target
  as_trained: false         # limits only veto, and a policy hands over outside its training; without a target, the other limits are a node's
  check_prices: null        # the target discounts only a fair price, and the rest of an ask counts in full; null = only where nodes are predicted; ignored without a target
reward:
  slo_met: 1                # of an own request attained
  slo_missed: 1             # of an own request missed; losing one costs 2, hosting one earns 1: nobody sells out its own users
  credit: 1                 # of a credit
  token_cost: 0             # of a token executed
  gpu_cost: 400             # of a dollar spent on the own engine, in an elastic market: a miss is worth half a cent
  team_share: 0             # 0 = selfish, 1 = one team
  function: null            # my_module:reward, called with the parts by name instead of these weights, but for team_share; docs/training.md
