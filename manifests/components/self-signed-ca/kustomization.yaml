# A self-signed CA for component cert-manager, stored as Secret isthmus-ca. Use it if you have no CA yet.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [ca.yaml]
