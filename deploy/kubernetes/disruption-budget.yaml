# Generated from deploy/helm/ by deploy/generate.py.
# Evictions take one pod at a time, and wait until it is ready. So the others keep their majority, and two copies.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "walrusmq"
  labels:
    app.kubernetes.io/name: "walrusmq"
    app.kubernetes.io/instance: "walrusmq"
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow # otherwise no machine could be drained while there is no majority
  selector:
    matchLabels:
      app.kubernetes.io/name: walrusmq
