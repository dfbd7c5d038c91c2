# Lets an update replace a replicator that is not Ready. The field is immutable, so the base cannot set it for installed sites.
# `ha` does not need this component.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: {kind: StatefulSet, name: isthmus-replicator}
    patch: |
      - {op: add, path: /spec/podManagementPolicy, value: Parallel}
