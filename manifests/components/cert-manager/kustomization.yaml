# Certificates issued by cert-manager. To use `isthmus tools certs` instead, see manifests/README.md.
# The overlay must put its site's name into the URIs.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [certificates.yaml]
