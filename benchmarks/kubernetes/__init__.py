"""A node that scales a Deployment on a real Kubernetes cluster, beside the simulator."""
