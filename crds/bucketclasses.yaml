# Written by `isthmus tools crds`; change src/rule/src/resource instead.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: bucketclasses.replication.isthmus.dev
spec:
  group: replication.isthmus.dev
  names:
    categories:
    - isthmus
    kind: BucketClass
    plural: bucketclasses
    singular: bucketclass
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.namespaces
      name: Namespaces
      type: string
    - jsonPath: .spec.quota.perNamespace
      name: Quota
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          BucketClass lets teams create buckets from their own namespaces, within its
          limits.
        properties:
          spec:
            description: Who may create buckets, within which limits, and where they are replicated.
            properties:
              allow:
                default:
                  complianceRetention: false
                  deletion: false
                  publicAccess: false
                description: The risky settings that a Bucket may declare.
                properties:
                  complianceRetention:
                    default: false
                    description: "Allows retention in compliance mode, which not even an administrator can end. Default: false."
                    type: boolean
                  deletion:
                    default: false
                    description: "Allows the deletionPolicy Delete. Default: false."
                    type: boolean
                  objectLock:
                    description: "Allows objectLock. Default: true."
                    type: boolean
                  publicAccess:
                    default: false
                    description: "Allows publicRead. Default: false."
                    type: boolean
                type: object
              bucketNamePrefix:
                default: "{namespace}-"
                description: |-
                  The beginning of the name of every new bucket, in which `{namespace}` stands for its namespace. Default:
                  `{namespace}-`.
                maxLength: 63
                pattern: ^([a-z0-9.-]|\{namespace\})*$
                type: string
              endpoint:
                default: {}
                description: How applications reach this site's S3 endpoint.
                properties:
                  caBundle:
                    description: "PEM certificates to publish as ca.crt. Default: the ca.crt beside the store's S3 certificate, if there is one."
                    maxLength: 65536
                    type: string
                  followsFailover:
                    description: "Declares that url leads to the active site, so that Buckets count as Writable at a standby. Default: false."
                    type: boolean
                  publicURL:
                    description: "URL to publish as S3_PUBLIC_URL, for presigned URLs that are used outside the cluster. Default: none."
                    maxLength: 2048
                    pattern: ^https?://[A-Za-z0-9._:\[\]-]+/?$
                    type: string
                  url:
                    description: "URL to publish as AWS_ENDPOINT_URL. Default: the Service isthmus-s3 on Kubernetes, and otherwise the S3 listener."
                    maxLength: 2048
                    pattern: ^https?://[A-Za-z0-9._:\[\]-]+/?$
                    type: string
                type: object
              historyWindow:
                description: |-
                  How many days this site keeps a version after it was overwritten or deleted, such as `30d`, even if a team has asked
                  for versioning. Default: the recovery window.
                maxLength: 6
                pattern: ^[1-9][0-9]{0,4}d$
                type: string
              namespaces:
                description: |-
                  The namespaces that may use this class: names, or patterns that end in `*`. Removing one ends its access to its
                  buckets, and keeps their data.
                items:
                  maxLength: 63
                  minLength: 1
                  pattern: ^[-a-z0-9]*\*?$
                  type: string
                maxItems: 1024
                type: array
              ordering:
                description: |-
                  With CommitOrder, a client that sees a write at a peer also sees every write that was acknowledged before it began.
                  PerKey or None preserves order only within each key. Default: CommitOrder.
                enum:
                - None
                - CommitOrder
                - PerKey
                - null
                type: string
              peers:
                description: |-
                  The Peers with which the buckets and their keys are replicated in both directions. Each needs a class of the same
                  name that lists this site. Default: none.
                items:
                  description: The name of an object in the same namespace.
                  properties:
                    name:
                      description: Name of the object, in the same namespace.
                      maxLength: 253
                      minLength: 1
                      type: string
                  required:
                  - name
                  type: object
                maxItems: 32
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              quota:
                default: {}
                description: The limits for each namespace.
                properties:
                  buckets:
                    description: "Maximum number of a namespace's buckets of this class, including retained ones. Default: no limit."
                    format: int32
                    maximum: 100000.0
                    minimum: 0.0
                    type: integer
                  perBucketDefault:
                    description: "Quota of a Bucket that declares none. Default: none, and with perNamespace every Bucket must declare one."
                    maxLength: 20
                    pattern: ^[0-9]+(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$
                    type: string
                  perNamespace:
                    description: "Maximum sum of the quotas of a namespace's buckets of this class, including retained ones. Default: no limit."
                    maxLength: 20
                    pattern: ^[0-9]+(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$
                    type: string
                type: object
              recoveryPointObjective:
                description: "Maximum acceptable replication lag, from 1s to 24h. Default: none."
                maxLength: 24
                pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                type: string
                x-kubernetes-validations:
                - message: recoveryPointObjective must be between 1s and 24h
                  rule: duration(self) >= duration('1s') && duration(self) <= duration('24h')
              recoveryWindow:
                description: |-
                  How many days this site can restore whatever was overwritten, deleted or expired, such as `30d`. Unless anybody
                  has asked for versioning, versions expire that long after they become noncurrent, except for those that already were.
                  Default: 30 days in a class with peers.
                maxLength: 6
                pattern: ^[1-9][0-9]{0,4}d$
                type: string
              rpo:
                description: "Another name for recoveryPointObjective. Set only one of them. Default: none."
                maxLength: 24
                pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                type: string
                x-kubernetes-validations:
                - message: rpo must be between 1s and 24h
                  rule: duration(self) >= duration('1s') && duration(self) <= duration('24h')
              sharedNamespaces:
                default: false
                description: |-
                  Declares that a namespace of the same name at the peers is the same team, so that equal Buckets are one bucket.
                  Default: false.
                type: boolean
              siteRef:
                description: The local Site, which must use the bundled store.
                properties:
                  name:
                    description: Name of the object, in the same namespace.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - name
                type: object
              strict:
                description: |-
                  Keeps the buckets out of every SiteReplication with a site that is not among the class's peers, makes retained buckets
                  private, and lets no bucket's conflict hold up a failover. Default: false.
                type: boolean
            required:
            - namespaces
            - siteRef
            type: object
          status:
            default:
              observedGeneration: -1
            description: Observed state of a BucketClass.
            properties:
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
              observedGeneration:
                description: The metadata.generation that this status describes.
                format: int64
                type: integer
            type: object
        required:
        - spec
        title: BucketClass
        type: object
    served: true
    storage: true
    subresources:
      status: {}
