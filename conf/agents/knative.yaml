# Autoscaler: Knative's, with least requests
name: knative
