# Load balancer: each engine in turn
name: round_robin
