# Written by `isthmus crds`; change src/rule/resource instead.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: peers.replication.isthmus.dev
spec:
  group: replication.isthmus.dev
  names:
    categories:
    - isthmus
    kind: Peer
    plural: peers
    singular: peer
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.type
      name: Type
      type: string
    - jsonPath: .spec.replicator.siteID
      name: Site
      type: string
    - jsonPath: .spec['replicator','s3'].endpoint
      name: Endpoint
      type: string
    - jsonPath: .status.conditions[?(@.type=="Connected")].status
      name: Connected
      type: string
    - jsonPath: .status.roundTrip
      name: RTT
      type: string
    - jsonPath: .status.lastSeenTime
      name: Last-Seen
      type: date
    - jsonPath: .status.attachedRules
      name: Rules
      type: integer
    - jsonPath: .status.dialect
      name: Dialect
      priority: 1
      type: string
    - jsonPath: .status.conditions[?(@.type=="Connected")].reason
      name: Reason
      priority: 1
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: "Peer is where versions are sent: another site's replicator (and what it may write here) or a bare S3 endpoint."
        properties:
          spec:
            description: Another site's replicator, or a bare S3 endpoint.
            properties:
              bandwidthLimit:
                description: Bytes a second sent to this peer by all rules together; absent means no limit.
                maxLength: 20
                pattern: ^[0-9]+(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$
                type: string
              replicator:
                description: Another site's replicator.
                properties:
                  drills:
                    default: Disabled
                    description: Whether the other site may inject a drill's fault here.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                  endpoint:
                    description: "advertisedEndpoint of the other site: https only."
                    maxLength: 2048
                    type: string
                    x-kubernetes-validations:
                    - message: endpoint is an https URL
                      rule: isURL(self) && url(self).getScheme() == 'https'
                  giveUsers:
                    default: Disabled
                    description: >-
                      Whether the other site may fetch the users, groups and policies that verbs made
                      here, with their secret keys.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                  inbound:
                    description: What the other site may write here; absent or empty means nothing.
                    items:
                      description: What the peer may write here. A bucket not named is refused.
                      properties:
                        bucket:
                          description: Bucket of this site; the key of this list.
                          maxLength: 63
                          minLength: 3
                          pattern: ^[a-z0-9][a-z0-9.-]*[a-z0-9]$
                          type: string
                        deletes:
                          default: Enabled
                          description: Whether delete markers are applied.
                          enum:
                          - Enabled
                          - Disabled
                          type: string
                        documents:
                          default: Disabled
                          description: >-
                            Whether bucket documents (lifecycle, tags, CORS) are applied; policies never
                            are.
                          enum:
                          - Enabled
                          - Disabled
                          type: string
                        origins:
                          description: |-
                            Sites whose versions the peer may bring, or `*`; absent or empty means its own siteID. Relay and
                            reconciliation need the others.
                          items:
                            maxLength: 32
                            minLength: 1
                            pattern: ^(\*|[a-z0-9]([-a-z0-9]*[a-z0-9])?)$
                            type: string
                          maxItems: 64
                          type: array
                          x-kubernetes-list-type: set
                        prefix:
                          description: Keys must begin with this; absent means every key.
                          maxLength: 1024
                          type: string
                        versionDeletes:
                          default: Disabled
                          description: >-
                            Whether permanent deletes of one version are applied; object lock is obeyed all
                            the same.
                          enum:
                          - Enabled
                          - Disabled
                          type: string
                      required:
                      - bucket
                      type: object
                    maxItems: 1024
                    type: array
                    x-kubernetes-list-map-keys:
                    - bucket
                    x-kubernetes-list-type: map
                  offers:
                    default: Disabled
                    description: |-
                      Whether `isthmus replicate` at the other site may create new buckets here, with their inbound entries. An existing
                      bucket is shared only by a command or resource at this site.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                  siteID:
                    description: siteID of the other site; a peer that announces another one is refused.
                    maxLength: 32
                    minLength: 1
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                    type: string
                    x-kubernetes-validations:
                    - message: siteID is immutable
                      rule: self == oldSelf
                  takeUsers:
                    default: Disabled
                    description: >-
                      Whether those of the other site count here; whoever administers it can then do
                      everything here.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                  tls:
                    description: Who the other site must prove to be.
                    properties:
                      caRef:
                        description: >-
                          CA bundle the peer's certificate must chain to. The system's roots are never
                          used.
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
                      clientSecretRef:
                        description: Client certificate shown to the peer; absent means the Site's own.
                        properties:
                          name:
                            description: Name of the object; its namespace is that of the object that refers to it.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - name
                        type: object
                      crlRef:
                        description: >-
                          Revocation lists; when set, a list that is missing or past its nextUpdate
                          refuses the peer.
                        properties:
                          key:
                            default: ca.crl
                            description: Key within the object; one list for each CA of the bundle.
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
                      identities:
                        description: >-
                          URI SANs; the peer's certificate carries exactly one URI SAN and it is one of
                          these.
                        items:
                          maxLength: 2048
                          type: string
                        maxItems: 4
                        minItems: 1
                        type: array
                        x-kubernetes-validations:
                        - message: identities are spiffe:// URIs
                          rule: self.all(i, i.startsWith('spiffe://'))
                      serverName:
                        description: >-
                          Name sent as SNI and required in the peer's certificate; absent means the host
                          of the endpoint.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - caRef
                    - identities
                    type: object
                required:
                - endpoint
                - siteID
                - tls
                type: object
              s3:
                description: A bare S3 endpoint.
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
                    description: |-
                      Secret with the keys accessKeyId and secretAccessKey; absent means the AWS default credential chain
                      (environment, web identity such as IRSA, instance profile).
                    properties:
                      name:
                        description: Name of the object; its namespace is that of the object that refers to it.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  dialect:
                    default: Auto
                    description: >-
                      Auto probes the endpoint and keeps to plain S3 when in doubt; status.dialect
                      says what was found.
                    enum:
                    - Auto
                    - AWS
                    - MinIO
                    - RustFS
                    - Ceph
                    type: string
                  endpoint:
                    description: S3 endpoint, an http or https URL.
                    maxLength: 2048
                    type: string
                    x-kubernetes-validations:
                    - message: endpoint is an http or https URL
                      rule: isURL(self) && url(self).getScheme() in ['http','https']
                  pathStyle:
                    default: true
                    description: >-
                      Bucket in the path (true) or in the host name (false). False has no effect if
                      the endpoint is an IP address.
                    type: boolean
                  probe:
                    default:
                      failureThreshold: 3
                      interval: 10s
                      timeout: 3s
                    description: How the endpoint is probed; a Replicator is pinged every 2 s and down after 4 s.
                    properties:
                      failureThreshold:
                        default: 3
                        description: Failed probes in a row that make Connected False.
                        format: int32
                        maximum: 20.0
                        minimum: 1.0
                        type: integer
                      interval:
                        default: 10s
                        description: Time between two probes.
                        maxLength: 24
                        pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                        type: string
                      timeout:
                        default: 3s
                        description: Time after which one probe has failed; shorter than interval.
                        maxLength: 24
                        pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: timeout is shorter than interval
                      rule: duration(self.timeout) < duration(self.interval)
                  region:
                    default: us-east-1
                    description: Region used in request signatures.
                    maxLength: 63
                    minLength: 1
                    type: string
                required:
                - endpoint
                type: object
                x-kubernetes-validations:
                - message: caRef needs an https endpoint
                  rule: "!has(self.caRef) || self.endpoint.startsWith('https:')"
              suspend:
                default: false
                description: >-
                  Stops all sending to and receiving from this peer; the cursors wait in the
                  store's feed.
                type: boolean
              type:
                description: What stands at the far end; exactly the member of that name is set.
                enum:
                - Replicator
                - S3
                type: string
            required:
            - type
            type: object
            x-kubernetes-validations:
            - message: type is immutable
              rule: self.type == oldSelf.type
            - message: replicator is set exactly when type is Replicator
              rule: (self.type == 'Replicator') == has(self.replicator)
            - message: s3 is set exactly when type is S3
              rule: (self.type == 'S3') == has(self.s3)
          status:
            description: Observed state of a Peer.
            properties:
              attachedRules:
                description: Accepted rules that name this peer.
                format: int32
                type: integer
              certificateNotAfter:
                description: When the peer's certificate expires.
                format: date-time
                type: string
              clockSkew:
                description: The peer's clock less ours, such as `-120ms`.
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
              dialect:
                description: Dialect in use with an S3 endpoint.
                type: string
              lastSeenTime:
                description: When the last ping or probe succeeded.
                format: date-time
                type: string
              observedGeneration:
                description: metadata.generation this status speaks of.
                format: int64
                type: integer
              presentedIdentity:
                description: URI SAN the peer's certificate carried.
                type: string
              protocolVersion:
                description: Wire version agreed with a Replicator.
                type: string
              roundTrip:
                description: Round trip of the last ping or probe, such as `23ms`.
                type: string
            type: object
        required:
        - spec
        title: Peer
        type: object
    served: true
    storage: true
    subresources:
      status: {}
