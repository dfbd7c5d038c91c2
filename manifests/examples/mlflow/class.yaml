# The platform team applies this at the site fra. At ams, the peer is fra.
apiVersion: replication.isthmus.dev/v1alpha1
kind: BucketClass
metadata: {name: replicated, namespace: isthmus}
spec:
  siteRef: {name: local}
  namespaces: ["team-*"]
  bucketNamePrefix: "{namespace}."
  strict: true
  quota: {perNamespace: 1Ti, perBucketDefault: 100Gi, buckets: 20}
  peers: [{name: ams}]
  sharedNamespaces: true
  rpo: 1m
