apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: walrusmq
  labels: {app.kubernetes.io/name: walrusmq}
spec:
  replicas: 3
  serviceName: walrusmq-nodes
  # After a full stop, no pod is ready until a majority runs. Starting them in order would wait forever.
  # Updates still go one pod at a time, and wait until that pod is ready: until it has its copies again.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels: {app.kubernetes.io/name: walrusmq}
  template:
    metadata:
      labels: {app.kubernetes.io/name: walrusmq}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "9094"}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname # copies share a machine only if there are too few machines
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {app.kubernetes.io/name: walrusmq}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: walrusmq}
      containers:
        - name: walrusmq
          image: walrusmq
          imagePullPolicy: IfNotPresent
          # Pod 0 founds the cluster if pods 1 and 2 are new as well. Otherwise a pod with a new volume joins, and
          # replaces the node that had its name.
          command:
            - sh
            - -c
            - |
              for pod in walrusmq-0 walrusmq-1 walrusmq-2; do
                [ $pod = "$POD_NAME" ] || export WALRUS_JOIN="${WALRUS_JOIN:+$WALRUS_JOIN,}$pod.$DOMAIN:9093"
              done
              [ "$POD_NAME" != walrusmq-0 ] || export WALRUS_JOIN_OR_FOUND=true
              exec walrusmq serve
          envFrom:
            - configMapRef: {name: walrusmq}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: DOMAIN
              value: walrusmq-nodes.$(POD_NAMESPACE).svc
            - name: WALRUS_ADVERTISED_LISTENER
              value: $(POD_NAME).$(DOMAIN):9092
            - name: WALRUS_INTERNAL_LISTEN
              value: 0.0.0.0:9093
            - name: WALRUS_GATEWAY_LISTEN # for kubectl port-forward
              value: 0.0.0.0:9095
            - name: WALRUS_CLUSTER_SECRET
              valueFrom: {secretKeyRef: {name: walrusmq, key: cluster-secret}}
            - name: WALRUS_BOOTSTRAP # for commands in the pod
              value: 127.0.0.1:9092
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: internal, containerPort: 9093}
            - {name: http, containerPort: 9094}
            - {name: gateway, containerPort: 9095}
          startupProbe: # allows ten minutes to join, or to recover from a crash
            httpGet: {path: /healthz, port: http}
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe: # passes without a majority, because a restart wouldn't help then
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe: # after a start, passes once the node has its copies
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
          lifecycle:
            preStop:
              exec:
                # Node ids are never reused, so they can't be the pods' numbers. The cluster assigns them.
                # A drain fails if it loses its connection, so retry it.
                command:
                  - timeout
                  - "50"
                  - sh
                  - -c
                  - |
                    id=`python -c 'import json; print(json.load(open("/data/node.json"))["node_id"])'`
                    for attempt in 1 2 3 4 5; do walrusmq node drain "$id" && exit; sleep 1; done
                    exit 1
          resources:
            requests: {cpu: 250m, memory: 256Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
