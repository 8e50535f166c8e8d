# Three nodes: `kubectl apply -k deploy/kubernetes`. Read docs/guides/kubernetes.md first: they need an image and a secret.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - statefulset.yaml
  - services.yaml
  - disruption-budget.yaml

images:
  - name: walrusmq
    newName: walrusmq # change this to the image in your registry
    newTag: latest # give each build its own tag: a machine doesn't pull a tag that it has already

# Any setting of docs/reference/settings.md can go here. A change restarts the pods one by one.
configMapGenerator:
  - name: walrusmq
    literals:
      - WALRUS_NUM_PARTITIONS=3
