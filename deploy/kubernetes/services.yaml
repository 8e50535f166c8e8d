# Generated from deploy/helm/ by deploy/generate.py.
# Tells pods how to reach the cluster. A change restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  name: "walrusmq-cluster"
  labels:
    app.kubernetes.io/name: "walrusmq"
    app.kubernetes.io/instance: "walrusmq"
data:
  POD_COUNT: "3" # how many pods have a Service of their own
---
# Clients bootstrap from this Service, which routes to any pod that is ready.
apiVersion: v1
kind: Service
metadata:
  name: "walrusmq"
  labels:
    app.kubernetes.io/name: "walrusmq"
    app.kubernetes.io/instance: "walrusmq"
spec:
  selector: {"app.kubernetes.io/name":"walrusmq"}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: http, port: 9094, targetPort: http}
    - {name: gateway, port: 9095, targetPort: gateway}
---
# Gives each pod a DNS name, such as walrusmq-0.walrusmq-nodes.
apiVersion: v1
kind: Service
metadata:
  name: "walrusmq-nodes"
  labels:
    app.kubernetes.io/name: "walrusmq"
    app.kubernetes.io/instance: "walrusmq"
spec:
  clusterIP: None
  publishNotReadyAddresses: true # nodes must find each other to become ready
  selector: {"app.kubernetes.io/name":"walrusmq"}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: internal, port: 9093, targetPort: internal}
---
# The address that pod 0 advertises. It outlives the pod, so DNS caches are never out of date.
apiVersion: v1
kind: Service
metadata:
  name: "walrusmq-0-broker"
  labels:
    app.kubernetes.io/name: "walrusmq"
    app.kubernetes.io/instance: "walrusmq"
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: walrusmq-0}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: internal, port: 9093, targetPort: internal}
---
# The address that pod 1 advertises. It outlives the pod, so DNS caches are never out of date.
apiVersion: v1
kind: Service
metadata:
  name: "walrusmq-1-broker"
  labels:
    app.kubernetes.io/name: "walrusmq"
    app.kubernetes.io/instance: "walrusmq"
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: walrusmq-1}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: internal, port: 9093, targetPort: internal}
---
# The address that pod 2 advertises. It outlives the pod, so DNS caches are never out of date.
apiVersion: v1
kind: Service
metadata:
  name: "walrusmq-2-broker"
  labels:
    app.kubernetes.io/name: "walrusmq"
    app.kubernetes.io/instance: "walrusmq"
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: walrusmq-2}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: internal, port: 9093, targetPort: internal}
