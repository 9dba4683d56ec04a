# drawn-long with the limits of a trading node
defaults: [drawn-long]
name: drawn-long-limits
limits: {target_attainment: 0.99}
