# Written by `isthmus crds`; change src/rule/resource instead.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: sites.replication.isthmus.dev
spec:
  group: replication.isthmus.dev
  names:
    categories:
    - isthmus
    kind: Site
    plural: sites
    singular: site
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.siteID
      name: Site
      type: string
    - jsonPath: .spec.store.apiEndpoint
      name: Endpoint
      type: string
    - jsonPath: .status.leader
      name: Leader
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      priority: 1
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Site is the object store of this cluster and its identity towards peers.
        properties:
          spec:
            description: >-
              The object store of this cluster and the identity this cluster has towards its
              peers.
            properties:
              bandwidthLimit:
                description: Bytes a second sent to all peers together; absent means no limit.
                maxLength: 20
                pattern: ^[0-9]+(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$
                type: string
              listener:
                description: Where peers reach this site.
                properties:
                  advertisedEndpoint:
                    description: |-
                      Address that this site gives to other sites when they join: https only. Existing peers dial the endpoint in their
                      own Peer resource.
                    maxLength: 2048
                    type: string
                    x-kubernetes-validations:
                    - message: advertisedEndpoint is an https URL
                      rule: isURL(self) && url(self).getScheme() == 'https'
                  tlsSecretRef:
                    description: "kubernetes.io/tls Secret (cert-manager shape: tls.crt, tls.key, ca.crt)."
                    properties:
                      name:
                        description: Name of the object; its namespace is that of the object that refers to it.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                required:
                - advertisedEndpoint
                - tlsSecretRef
                type: object
              maxConcurrentTransfers:
                description: >-
                  Transfers in flight to all peers together; absent means that only the limit of
                  4096 per link applies.
                format: int32
                maximum: 1024.0
                minimum: 1.0
                type: integer
              siteID:
                description: Stands in every replicated version; unique in the fleet and never reused.
                maxLength: 32
                minLength: 1
                pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                type: string
                x-kubernetes-validations:
                - message: siteID is immutable
                  rule: self == oldSelf
              store:
                description: The object store of this site.
                properties:
                  apiEndpoint:
                    description: |-
                      Private API of the store: https only, mutual TLS. Read when the replicator starts. No effect in role site, where
                      the store runs in the same process.
                    maxLength: 2048
                    type: string
                    x-kubernetes-validations:
                    - message: apiEndpoint is an https URL
                      rule: isURL(self) && url(self).getScheme() == 'https'
                  apiTlsSecretRef:
                    description: |-
                      kubernetes.io/tls Secret: the certificate shown to the store, and in ca.crt the CA the store must chain to. No
                      effect in role site.
                    properties:
                      name:
                        description: Name of the object; its namespace is that of the object that refers to it.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  s3:
                    description: |-
                      No effect, including all fields inside: the replicator reaches its store only through the private API. Accepted so
                      that existing resources stay valid.
                    properties:
                      caRef:
                        description: CA bundle for an https endpoint; absent means the system's roots.
                        properties:
                          key:
                            default: ca.crt
                            description: Key within the object; the bundle may hold two CAs during a roll-over.
                            maxLength: 253
                            minLength: 1
                            type: string
                          kind:
                            description: Secret or ConfigMap.
                            enum:
                            - Secret
                            - ConfigMap
                            type: string
                          name:
                            description: Name of the object in the same namespace.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - kind
                        - name
                        type: object
                      credentialsSecretRef:
                        description: Secret with the keys accessKeyId and secretAccessKey.
                        properties:
                          name:
                            description: Name of the object; its namespace is that of the object that refers to it.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - name
                        type: object
                      endpoint:
                        description: S3 endpoint, an http or https URL.
                        maxLength: 2048
                        type: string
                        x-kubernetes-validations:
                        - message: endpoint is an http or https URL
                          rule: isURL(self) && url(self).getScheme() in ['http','https']
                      pathStyle:
                        default: true
                        description: Bucket in the path (true) or in the host name (false).
                        type: boolean
                      region:
                        default: us-east-1
                        description: Region used in request signatures.
                        maxLength: 63
                        minLength: 1
                        type: string
                    required:
                    - credentialsSecretRef
                    - endpoint
                    type: object
                    x-kubernetes-validations:
                    - message: caRef needs an https endpoint
                      rule: "!has(self.caRef) || self.endpoint.startsWith('https:')"
                required:
                - apiEndpoint
                - apiTlsSecretRef
                type: object
              suspend:
                default: false
                description: >-
                  Stops all sending and receiving of this site; the cursors wait in the store's
                  feed.
                type: boolean
              trustDomain:
                description: SPIFFE trust domain of this site's own identity.
                maxLength: 255
                minLength: 1
                pattern: ^[a-z0-9._-]+$
                type: string
            required:
            - listener
            - siteID
            - store
            - trustDomain
            type: object
          status:
            description: Observed state of a Site.
            properties:
              certificateNotAfter:
                description: When the certificate in use expires.
                format: date-time
                type: string
              conditions:
                description: What holds now, one entry a type; Ready is the summary.
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      maxLength: 32768
                      type: string
                    observedGeneration:
                      format: int64
                      minimum: 0.0
                      type: integer
                    reason:
                      maxLength: 1024
                      minLength: 1
                      pattern: ^[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?$
                      type: string
                    status:
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      maxLength: 316
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                maxItems: 16
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              identity:
                description: SPIFFE URI of the certificate in use.
                type: string
              leader:
                description: "Holder of the Lease: who writes status and starts jobs and drills."
                type: string
              leaderEpoch:
                description: >-
                  leaseTransitions of the Lease; every link has an epoch of its own, in the
                  journal.
                format: int64
                type: integer
              observedGeneration:
                description: metadata.generation this status speaks of.
                format: int64
                type: integer
              softwareVersion:
                description: Version of the leader's binary.
                type: string
              storeFeatures:
                description: What the store can do, such as Changefeed, Versioning or ObjectLock.
                items:
                  type: string
                maxItems: 16
                type: array
            type: object
        required:
        - spec
        title: Site
        type: object
    served: true
    storage: true
    subresources:
      status: {}
