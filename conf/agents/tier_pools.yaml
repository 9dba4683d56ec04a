# Load balancer: least requests within one fixed pool of engines per service tier
name: tier_pools
