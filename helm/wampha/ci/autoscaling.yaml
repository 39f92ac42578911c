# Autoscaled observers.
observers:
  autoscaling: {enabled: true, minReplicas: 2, maxReplicas: 6, targetCPU: 70}
