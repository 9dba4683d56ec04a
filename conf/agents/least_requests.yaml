# Load balancer: the engine with the fewest requests in flight
name: least_requests
