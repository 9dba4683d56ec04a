# Load balancer: a conversation stays on its engine; new ones go by least requests
name: sticky
