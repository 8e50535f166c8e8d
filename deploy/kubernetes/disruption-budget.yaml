# Evictions take one pod at a time, so the others keep their majority.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: walrusmq
  labels: {app.kubernetes.io/name: walrusmq}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: walrusmq}
