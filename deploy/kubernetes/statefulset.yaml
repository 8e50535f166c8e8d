# Generated from deploy/helm/ by deploy/generate.py.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "walrusmq"
  labels:
    app.kubernetes.io/name: "walrusmq"
    app.kubernetes.io/instance: "walrusmq"
spec:
  replicas: 3
  serviceName: walrusmq-nodes
  # After a full stop, no pod is ready until a majority runs. Starting them in order would wait forever.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  minReadySeconds: 5
  selector:
    matchLabels:
      app.kubernetes.io/name: walrusmq
  template:
    metadata:
      labels: {"app.kubernetes.io/name":"walrusmq"}
      annotations: {"prometheus.io/port":"9094","prometheus.io/scrape":"true"}
    spec:
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: "default"
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 600
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname # copies share a machine only if there are too few machines
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector: {matchLabels: {"app.kubernetes.io/name":"walrusmq"}}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {"app.kubernetes.io/name":"walrusmq"}}
      containers:
        - name: walrusmq
          image: "walrusmq:latest"
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          command: [walrusmq, pod, serve]
          envFrom:
            - configMapRef: {name: walrusmq-cluster}
            - configMapRef: {name: "walrusmq"}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: POD_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - name: DOMAIN # for your own variables: $(POD_NAME).$(DOMAIN) resolves to the pod's IP address
              value: walrusmq-nodes.$(POD_NAMESPACE).svc
            - name: WALRUS_INTERNAL_LISTEN
              value: 0.0.0.0:9093
            - name: WALRUS_GATEWAY_LISTEN
              value: 0.0.0.0:9095
            - name: WALRUS_HEALTH_LISTEN
              value: 0.0.0.0:9099
            - name: WALRUS_DRAIN_ON_STOP_MS # keep it below the grace period, so that there is time for the shutdown itself
              value: 585s
            - name: WALRUS_CLUSTER_SECRET
              valueFrom: {secretKeyRef: {name: "walrusmq", key: cluster-secret}}
            - name: WALRUS_BOOTSTRAP # for commands in the pod
              value: 127.0.0.1:9092
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: internal, containerPort: 9093}
            - {name: http, containerPort: 9094}
            - {name: gateway, containerPort: 9095}
            - {name: health, containerPort: 9099}
          startupProbe: # allows ten minutes to join, or to recover from a crash
            httpGet: {path: /healthz, port: health}
            periodSeconds: 2
            failureThreshold: 300
            terminationGracePeriodSeconds: 10
          livenessProbe: # passes without a majority, because a restart wouldn't help then
            httpGet: {path: /healthz, port: health}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 10 # a node that hangs can't drain
          readinessProbe: # after a start, passes once the node has its copies
            httpGet: {path: /readyz, port: health}
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 250m
              memory: 256Mi
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
