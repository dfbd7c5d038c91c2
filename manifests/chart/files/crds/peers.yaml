# Written by `isthmus tools crds`; change src/rule/src/resource instead.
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
        description: "Peer is a replication partner: another isthmus site, with what it may write here, or an external S3 target."
        properties:
          spec:
            description: How to reach the peer, and what it may do at this site.
            properties:
              bandwidthLimit:
                description: "Maximum bytes per second sent to this peer by all rules together. Default: no limit."
                maxLength: 20
                pattern: ^[0-9]+(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$
                type: string
              maxConnections:
                description: |-
                  Maximum number of connections that each replicator keeps open to a peer of type Replicator. Behind a NAT, use at
                  most a third of the ports that it gives this machine. Default: 257.
                format: int32
                maximum: 257.0
                minimum: 3.0
                type: integer
              replicator:
                description: |-
                  Settings for type Replicator. Such a peer is pinged every 2 s and counts as down after 4 s without a reply,
                  or up to 30 s on a very long or congested link.
                properties:
                  drills:
                    default: Disabled
                    description: "Allows the peer to run failover drills that involve this site. Default: Disabled."
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                  endpoint:
                    description: HTTPS URL of the peer's listener, usually its Site's advertisedEndpoint.
                    maxLength: 2048
                    type: string
                    x-kubernetes-validations:
                    - message: endpoint must be an https URL
                      rule: isURL(self) && url(self).getScheme() == 'https'
                  giveUsers:
                    default: Disabled
                    description: |-
                      Allows the peer to fetch the users, groups and policies that were created here with the CLI, including secret
                      keys. Default: Disabled.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                  inbound:
                    description: "Grants that let the peer write to local buckets. Default: none; the peer may write nothing."
                    items:
                      description: >-
                        A grant that lets the peer write to local buckets. Writes to buckets without a
                        grant are refused.
                      properties:
                        bucket:
                          description: |-
                            Local bucket that the peer may write to, or a pattern that ends in `*`, such as `team-*`. Unique in this list. The
                            entry with a bucket's name applies, or else the longest pattern. Patterns skip the audit bucket and those of drills.
                          maxLength: 63
                          minLength: 1
                          pattern: ^([a-z0-9][a-z0-9.-]+[a-z0-9]|([a-z0-9][a-z0-9.-]*)?\*)$
                          type: string
                        deletes:
                          default: Enabled
                          description: |-
                            Accepts deletes: delete markers, their removal, and the permanent deletes that this site can undo. Object Lock still
                            applies. Default: Enabled.
                          enum:
                          - Enabled
                          - Disabled
                          type: string
                        documents:
                          default: Disabled
                          description: |-
                            Accepts the bucket's lifecycle, tag and CORS configuration. Policies need a SiteReplication. Default:
                            Disabled.
                          enum:
                          - Enabled
                          - Disabled
                          type: string
                        origins:
                          description: |-
                            IDs of the sites whose versions the peer may send, or `*` for all. List other sites if the peer relays their
                            versions or resends them in a comparison. Default: only the peer's own siteID.
                          items:
                            maxLength: 32
                            minLength: 1
                            pattern: ^(\*|[a-z0-9]([-a-z0-9]*[a-z0-9])?)$
                            type: string
                          maxItems: 64
                          type: array
                          x-kubernetes-list-type: set
                        prefix:
                          description: "Limits the grant to keys with this prefix. Default: all keys."
                          maxLength: 1024
                          type: string
                        versionDeletes:
                          description: |-
                            Enabled accepts any permanent delete, and lets a peer of release 0.4.0 send them. Sites of this release do not need
                            it. Default: Disabled.
                          enum:
                          - Enabled
                          - Disabled
                          type: string
                      required:
                      - bucket
                      type: object
                    maxItems: 16000
                    type: array
                    x-kubernetes-list-map-keys:
                    - bucket
                    x-kubernetes-list-type: map
                  offers:
                    default: Disabled
                    description: |-
                      Allows `isthmus replicate` at the peer to create new buckets here, with their inbound grants. An existing bucket
                      is shared only by a command or resource at this site. Default: Disabled.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                  siteID:
                    description: >-
                      Site ID of the peer. A peer that announces a different ID is rejected.
                      Immutable.
                    maxLength: 32
                    minLength: 1
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                    type: string
                    x-kubernetes-validations:
                    - message: siteID is immutable
                      rule: self == oldSelf
                  takeUsers:
                    default: Disabled
                    description: |-
                      Accepts the users, groups and policies that were created at the peer with the CLI. This gives the peer's
                      administrators full access to this site. Default: Disabled.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                  tls:
                    description: Mutual TLS settings that authenticate the peer.
                    properties:
                      caRef:
                        description: >-
                          CA bundle that the peer's certificate must chain to. The system's CAs are never
                          used.
                        properties:
                          key:
                            default: ca.crt
                            description: "Key that holds the CA bundle, which may contain two CAs during a rotation. Default: ca.crt."
                            maxLength: 253
                            minLength: 1
                            type: string
                          kind:
                            description: Kind of the object that holds the PEM data.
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
                        description: "TLS Secret with the client certificate to present to the peer. Default: the Site's listener certificate."
                        properties:
                          name:
                            description: Name of the object, in the same namespace.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - name
                        type: object
                      crlRef:
                        description: |-
                          Certificate revocation lists. If set, the peer is rejected while a list is missing or past its nextUpdate time.
                          Default: none.
                        properties:
                          key:
                            default: ca.crl
                            description: "Key that holds the revocation lists, one for each CA in the bundle. Default: ca.crl."
                            maxLength: 253
                            minLength: 1
                            type: string
                          kind:
                            description: Kind of the object that holds the PEM data.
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
                          Accepted SPIFFE IDs. The peer's certificate must have exactly one URI SAN,
                          which must be in this list.
                        items:
                          maxLength: 2048
                          type: string
                        maxItems: 4
                        minItems: 1
                        type: array
                        x-kubernetes-validations:
                        - message: identities must be spiffe:// URIs
                          rule: self.all(i, i.startsWith('spiffe://'))
                      serverName:
                        description: "Name to send as SNI and to require in the peer's certificate. Default: the endpoint's host."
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
                description: Settings for type S3. Such a peer only receives data.
                properties:
                  caRef:
                    description: "CA bundle to trust for an HTTPS endpoint. Default: the system's CAs."
                    properties:
                      key:
                        default: ca.crt
                        description: "Key that holds the CA bundle, which may contain two CAs during a rotation. Default: ca.crt."
                        maxLength: 253
                        minLength: 1
                        type: string
                      kind:
                        description: Kind of the object that holds the PEM data.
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
                  changes:
                    description: |-
                      How changes are detected in the buckets that rules name as their source. Default: a scan every 5 minutes, and
                      MinIO's events if the endpoint has them.
                    properties:
                      events:
                        default: Enabled
                        description: |-
                          Uses the store's events. MinIO needs no further setting, AWS S3 needs sqs, and Ceph needs webhook. Default:
                          Enabled.
                        enum:
                        - Enabled
                        - Disabled
                        type: string
                      scanInterval:
                        description: |-
                          Time between scans of each bucket, at least 1s. A scan finds the changes whose events were lost. Default: 5m, and up
                          to 24h for a large bucket whose events work.
                        maxLength: 24
                        pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                        type: string
                      sqs:
                        description: "Reads the events of AWS S3 from an SQS queue. Default: none."
                        properties:
                          queueURL:
                            description: |-
                              URL of the queue, which is read with the store's credentials. Messages are deleted once they are read, so the
                              queue must have no other consumer.
                            maxLength: 2048
                            pattern: ^https?://[^/?#@ ]+/[^?# ]+$
                            type: string
                        required:
                        - queueURL
                        type: object
                      webhook:
                        description: "Receives Ceph's bucket notifications on the replicator's admin listener. Default: none."
                        properties:
                          tokenSecretRef:
                            description: Secret with the key token. Notifications without this token are rejected.
                            properties:
                              name:
                                description: Name of the object, in the same namespace.
                                maxLength: 253
                                minLength: 1
                                type: string
                            required:
                            - name
                            type: object
                          url:
                            description: |-
                              URL at which Ceph reaches the admin listener, ending in /events for a Site or /events/NAME for a Peer. If set, the
                              replicator creates the topic and each bucket's notification. Default: you create them.
                            maxLength: 2048
                            pattern: ^https?://[^?#@&= ]+/events(/[a-z0-9.-]+)?$
                            type: string
                        required:
                        - tokenSecretRef
                        type: object
                    type: object
                    x-kubernetes-validations:
                    - message: set only one of sqs and webhook
                      rule: "!has(self.sqs) || !has(self.webhook)"
                    - message: "sqs and webhook require events: Enabled"
                      rule: self.events == 'Enabled' || !(has(self.sqs) || has(self.webhook))
                  credentialsSecretRef:
                    description: |-
                      Secret with the keys accessKeyId and secretAccessKey. Default: the AWS default credential chain (environment,
                      web identity such as IRSA, instance profile).
                    properties:
                      name:
                        description: Name of the object, in the same namespace.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  dialect:
                    default: Auto
                    description: |-
                      The S3 implementation at the endpoint, which decides the API extensions that are used. Auto detects it and falls
                      back to plain S3; status.dialect shows the result. Default: Auto.
                    enum:
                    - Auto
                    - AWS
                    - MinIO
                    - RustFS
                    - Ceph
                    type: string
                  endpoint:
                    description: HTTP or HTTPS URL of the S3 endpoint.
                    maxLength: 2048
                    type: string
                    x-kubernetes-validations:
                    - message: endpoint must be an http or https URL
                      rule: isURL(self) && url(self).getScheme() in ['http','https']
                  pathStyle:
                    default: true
                    description: |-
                      Uses path-style requests instead of virtual-hosted style. An endpoint with an IP address always uses path style.
                      Default: true.
                    type: boolean
                  probe:
                    default:
                      failureThreshold: 3
                      interval: 10s
                      timeout: 3s
                    description: Health check of the endpoint.
                    properties:
                      failureThreshold:
                        default: 3
                        description: "Number of consecutive failed probes after which the Connected condition becomes False. Default: 3."
                        format: int32
                        maximum: 20.0
                        minimum: 1.0
                        type: integer
                      interval:
                        default: 10s
                        description: "Time between probes. Default: 10s."
                        maxLength: 24
                        pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                        type: string
                      timeout:
                        default: 3s
                        description: "Time after which a probe fails. It must be shorter than interval. Default: 3s."
                        maxLength: 24
                        pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: timeout must be shorter than interval
                      rule: duration(self.timeout) < duration(self.interval)
                  region:
                    default: us-east-1
                    description: "Region used to sign requests. Default: us-east-1."
                    maxLength: 63
                    minLength: 1
                    type: string
                required:
                - endpoint
                type: object
                x-kubernetes-validations:
                - message: caRef requires an https endpoint
                  rule: "!has(self.caRef) || self.endpoint.startsWith('https:')"
              suspend:
                default: false
                description: "Pauses sending to and receiving from this peer. Changes wait in the change feed. Default: false."
                type: boolean
              type:
                description: |-
                  Replicator for another isthmus site, or S3 for an external S3 target. Set the matching field, replicator or s3.
                  Immutable.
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
            - message: replicator must be set if and only if type is Replicator
              rule: (self.type == 'Replicator') == has(self.replicator)
            - message: s3 must be set if and only if type is S3
              rule: (self.type == 'S3') == has(self.s3)
          status:
            default:
              observedGeneration: -1
            description: Observed state of a Peer.
            properties:
              attachedRules:
                description: Number of accepted rules that send to this peer.
                format: int32
                type: integer
              certificateNotAfter:
                description: When the peer's certificate expires.
                format: date-time
                type: string
              clockSkew:
                description: The peer's clock minus this site's clock, such as `-120ms`.
                type: string
              conditions:
                description: Current conditions, one per type.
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
                description: Dialect in use with a peer of type S3.
                type: string
              lastSeenTime:
                description: When the last ping or probe succeeded.
                format: date-time
                type: string
              observedGeneration:
                description: The metadata.generation that this status describes.
                format: int64
                type: integer
              presentedIdentity:
                description: URI SAN of the certificate that the peer presented.
                type: string
              protocolVersion:
                description: Protocol version negotiated with a peer of type Replicator.
                type: string
              roundTrip:
                description: Round-trip time of the last ping or probe, such as `23ms`.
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
