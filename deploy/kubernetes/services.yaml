# Clients bootstrap from walrusmq:9092, which routes to any pod that is ready.
apiVersion: v1
kind: Service
metadata:
  name: walrusmq
  labels: {app.kubernetes.io/name: walrusmq}
spec:
  selector: {app.kubernetes.io/name: walrusmq}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: http, port: 9094, targetPort: http}
    - {name: gateway, port: 9095, targetPort: gateway}
---
# Gives each pod a DNS name, such as walrusmq-0.walrusmq-nodes.
apiVersion: v1
kind: Service
metadata:
  name: walrusmq-nodes
  labels: {app.kubernetes.io/name: walrusmq}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # nodes must find each other to become ready
  selector: {app.kubernetes.io/name: walrusmq}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: internal, port: 9093, targetPort: internal}
