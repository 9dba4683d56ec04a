# The markets of ppo_provider_v4: those of preset=node, without make or buy, the price check and the forecasts of a node
defaults: [nodes]
name: providers
size_estimator: null
limits: {make_or_buy: null, check_prices: null}
