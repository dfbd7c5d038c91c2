# Two replicators that share a PostgreSQL journal. The journal assigns each link an owner; the Lease holder writes status.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [networkpolicy.yaml]
configMapGenerator:
  - name: replicator-config
    behavior: merge
    files: [config/replicator.yaml]
patches:
  # Replace the StatefulSet with a Deployment, which needs no journal volume.
  - target: {kind: StatefulSet, name: isthmus-replicator}
    options: {allowKindChange: true}
    patch: |
      - {op: replace, path: /kind, value: Deployment}
      - {op: replace, path: /spec/replicas, value: 2}
      - {op: remove, path: /spec/serviceName}
      - {op: remove, path: /spec/volumeClaimTemplates}
      # If the pods that a rollout replaces were counted, their successors could end up on one node.
      - {op: add, path: /spec/template/spec/topologySpreadConstraints/0/matchLabelKeys, value: [pod-template-hash]}
      - {op: replace, path: /spec/template/spec/containers/0/volumeMounts/5, value: {name: journal, mountPath: /etc/isthmus-journal, readOnly: true}}
      - {op: add, path: /spec/template/spec/volumes/7, value: {name: journal, secret: {secretName: isthmus-journal, defaultMode: 288}}}
  # With several replicators, peers must reach only those that are Ready.
  - target: {kind: Service, name: isthmus-peers}
    patch: |
      - {op: remove, path: /spec/publishNotReadyAddresses}
