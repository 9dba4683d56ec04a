# Autoscaler: Kubernetes' HorizontalPodAutoscaler, with least requests
name: hpa
