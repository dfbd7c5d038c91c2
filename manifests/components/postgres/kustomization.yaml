# A CloudNativePG database for component ha. List it after ha: it replaces the Secret isthmus-journal with those that the
# operator creates.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [cluster.yaml, networkpolicy.yaml]
patches:
  - target: {kind: Deployment, name: isthmus-replicator}
    patch: |
      - op: replace
        path: /spec/template/spec/volumes/7
        value:
          name: journal
          projected:
            defaultMode: 288
            sources:
              - secret: {name: isthmus-journal-db-app, items: [{key: uri, path: uri}]}
              - secret: {name: isthmus-journal-db-ca, items: [{key: ca.crt, path: ca.crt}]}
