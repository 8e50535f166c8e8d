# Evictions take one pod at a time, and wait until it is ready. So the others keep their majority, and two copies.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: walrusmq
  labels: {app.kubernetes.io/name: walrusmq}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: walrusmq}
