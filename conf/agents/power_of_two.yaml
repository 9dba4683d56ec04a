# Load balancer: the less busy of two random engines
name: power_of_two
