# A second replicator that takes over if the first one fails. The journal is in the store. Use it with `nodes`, and not with `ha`.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
configMapGenerator:
  - name: replicator-config
    behavior: merge
    files: [config/replicator.yaml]
patches:
  - target: {kind: StatefulSet, name: isthmus-replicator}
    patch: |
      - {op: replace, path: /spec/replicas, value: 2}
      # The standby passes the connections of peers on to this address.
      - {op: add, path: /spec/template/spec/containers/0/env, value: [{name: ISTHMUS_POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}]}
      # The two share a node only if no other is eligible.
      - {op: replace, path: /spec/template/spec/topologySpreadConstraints/0/whenUnsatisfiable, value: DoNotSchedule}
      - {op: add, path: /spec/template/spec/topologySpreadConstraints/0/nodeTaintsPolicy, value: Honor}
      - op: add
        path: /spec/template/spec/topologySpreadConstraints/-
        value:
          maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app.kubernetes.io/component: replicator}}
  # With several replicators, peers must reach only those that are Ready.
  - target: {kind: Service, name: isthmus-peers}
    patch: |
      - {op: remove, path: /spec/publishNotReadyAddresses}
