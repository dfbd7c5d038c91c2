# Written by `isthmus tools crds`; change src/rule/src/resource instead.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: replicationrules.replication.isthmus.dev
spec:
  group: replication.isthmus.dev
  names:
    categories:
    - isthmus
    kind: ReplicationRule
    plural: replicationrules
    shortNames:
    - rr
    singular: replicationrule
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.bucket
      name: Bucket
      type: string
    - jsonPath: .spec.mode
      name: Mode
      type: string
    - description: Destinations within the recovery point objective, out of all destinations
      jsonPath: .status.peersReady
      name: Peers
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - description: Age of the oldest change that has not reached every peer; empty if there is none
      jsonPath: .status.oldestPendingTime
      name: Lag
      type: date
    - jsonPath: .status.backlogVersions
      name: Backlog
      type: integer
    - jsonPath: .status.backlogBytes
      name: Bytes
      type: string
    - jsonPath: .status.parkedVersions
      name: Parked
      type: integer
    - jsonPath: .spec.recoveryPointObjective
      name: RPO
      priority: 1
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
        description: >-
          ReplicationRule replicates one bucket of this site to one or more peers, or an
          external bucket into it.
        properties:
          spec:
            description: The bucket to replicate, its destinations, and what to send.
            properties:
              bandwidthLimit:
                description: "Maximum bytes per second that this rule sends to all peers together. Default: no limit."
                maxLength: 20
                pattern: ^[0-9]+(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$
                type: string
              brake:
                description: No effect; remove it.
                properties:
                  minVersions:
                    description: No effect; remove it.
                    format: int64
                    type: integer
                  percent:
                    description: No effect; remove it.
                    format: int32
                    type: integer
                  window:
                    description: No effect; remove it.
                    maxLength: 24
                    pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                    type: string
                type: object
              brakeRelease:
                description: No effect; remove it.
                format: int64
                type: integer
              bucket:
                description: >-
                  Local bucket to replicate. It must have versioning enabled, unless its source
                  is unversioned. Immutable.
                maxLength: 63
                minLength: 3
                pattern: ^[a-z0-9][a-z0-9.-]*[a-z0-9]$
                type: string
                x-kubernetes-validations:
                - message: bucket is immutable
                  rule: self == oldSelf
                - message: a bucket name must not contain two dots in a row
                  rule: "!self.contains('..')"
              conditionalWrites:
                description: |-
                  Changes which site decides the conditional writes (If-Match, If-None-Match) under the rule's prefix.
                  Default: if a destination may write the bucket too, one site is chosen automatically and decides for all.
                properties:
                  decidingSite:
                    description: |-
                      The siteID of this site or of a peer that the prefix is replicated to. Changing it at all sites hands the role over without loss.
                      Every site needs it with the same prefix. Requires mode ActiveActive. Default: the active site, or else the site whose clients
                      use conditional writes.
                    maxLength: 63
                    minLength: 1
                    type: string
                  exclusive:
                    description: |-
                      With WithinSite, this site decides for itself. Its conditional writes then never need another site, and two sites can grant
                      the same lock. Default: AcrossSites.
                    enum:
                    - AcrossSites
                    - WithinSite
                    - null
                    type: string
                type: object
              destinations:
                description: "The peers to replicate to. Required unless source is set. Default: none."
                items:
                  description: A peer that a rule sends to.
                  properties:
                    bandwidthLimit:
                      description: "Maximum bytes per second that this rule sends to this peer. Default: no limit."
                      maxLength: 20
                      pattern: ^[0-9]+(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$
                      type: string
                    bucket:
                      description: "Name of the bucket at the peer. Default: the local bucket's name."
                      maxLength: 63
                      minLength: 3
                      pattern: ^[a-z0-9][a-z0-9.-]*[a-z0-9]$
                      type: string
                    peer:
                      description: Name of a Peer in the same namespace, unique in this list.
                      maxLength: 253
                      minLength: 1
                      type: string
                    suspend:
                      default: false
                      description: "Pauses sending to this peer. Changes wait in the change feed. Default: false."
                      type: boolean
                  required:
                  - peer
                  type: object
                maxItems: 8
                minItems: 1
                type: array
                x-kubernetes-list-map-keys:
                - peer
                x-kubernetes-list-type: map
              filter:
                description: "Selects the objects to replicate. An object must match every field that is set. Default: all objects."
                properties:
                  prefix:
                    description: "Replicates only keys with this prefix. Default: all keys."
                    maxLength: 1024
                    type: string
                  tags:
                    additionalProperties:
                      maxLength: 256
                      type: string
                    description: |-
                      Replicates only objects that have all of these tags (at most 10). Requires replicate.deleteMarkers: Disabled.
                      Default: none.
                    maxProperties: 10
                    type: object
                type: object
              forward:
                description: |-
                  Own sends only versions written at this site. All also relays versions written at other sites, except the
                  destination's own. Default: All for an off-site copy, which is a Peer of type S3 or a site that does not write back
                  to a bucket that other peers write to; otherwise Own. A rule that was active with Own keeps it.
                enum:
                - Own
                - All
                type: string
              holdRecoverableDeletes:
                description: No effect; remove it.
                type: boolean
              kmsKey:
                description: "Encrypts new replicas with this SSE-KMS key: its ID or ARN at a Peer of type S3, or the name of a local master key for a rule with a source. Default: the destination bucket's default encryption."
                maxLength: 2048
                pattern: ^[!-~]+$
                type: string
              mode:
                default: OneWay
                description: |-
                  Declares whether the peers also write to this bucket (ActiveActive) or not (OneWay). It does not change what is
                  sent or accepted: the reverse direction needs a rule at the peer and an inbound grant here. ActiveActive is
                  rejected if a destination is a Peer of type S3. Default: OneWay.
                enum:
                - OneWay
                - ActiveActive
                type: string
              orderWithWindow:
                description: "Use ordering instead. The value false means PerKey, and true with a recoveryWindow means CommitOrder. Default: none."
                type: boolean
              ordering:
                description: |-
                  With CommitOrder, a client that sees a write at the peer also sees every write that was acknowledged before it began,
                  such as the data of a backup. PerKey preserves order only within each key. None means the default. Default: the site's
                  choice for the bucket, or else CommitOrder between bundled stores unless the rule is synchronous.
                enum:
                - None
                - CommitOrder
                - PerKey
                type: string
              priority:
                default: 0
                description: |-
                  If several rules match an object for the same peer, the one with the highest priority applies. Overlapping rules
                  with equal priority are rejected (OverlapsRule). It does not affect transfer order. Default: 0.
                format: int32
                maximum: 1000.0
                minimum: 0.0
                type: integer
              readFromPeers:
                default: Disabled
                description: |-
                  Proxies a GET to this rule's peers if the object has not arrived here yet. No effect for a Peer of type S3.
                  Default: Disabled.
                enum:
                - Enabled
                - Disabled
                type: string
              recoveryPointObjective:
                description: |-
                  Maximum acceptable replication lag, from 1s to 24h. Without it, the LagWithinObjective condition stays Unknown.
                  Default: none.
                maxLength: 24
                pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                type: string
                x-kubernetes-validations:
                - message: recoveryPointObjective must be between 1s and 24h
                  rule: duration(self) >= duration('1s') && duration(self) <= duration('24h')
              recoveryWindow:
                description: |-
                  How many days this site can restore whatever was overwritten, deleted or expired in the bucket, such as `30d`. Unless
                  anybody has asked for versioning, versions expire that long after they become noncurrent, except for those that already
                  were. `inherit` means the default. Default: the window of the site, or else 30 days.
                maxLength: 7
                pattern: ^([1-9][0-9]{0,4}d|inherit)$
                type: string
              replicate:
                default:
                  bucketDocuments: Disabled
                  deleteMarkers: Enabled
                  existingObjects: Enabled
                  objectLock: Enabled
                  tags: Enabled
                description: The kinds of changes to replicate.
                properties:
                  bucketDocuments:
                    default: Disabled
                    description: |-
                      Replicates the bucket's lifecycle, tag and CORS configuration; the last write wins. Allow statements need a
                      SiteReplication. No effect for a Peer of type S3. Default: Disabled.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                  deleteMarkers:
                    default: Enabled
                    description: |-
                      Replicates deletes: delete markers, their removal, and permanent deletes. The destination keeps what is permanently
                      deleted, out of its clients' sight. Default: Enabled.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                  existingObjects:
                    default: Enabled
                    description: "Also replicates versions that were written before the rule was created. Default: Enabled."
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                  objectLock:
                    default: Enabled
                    description: |-
                      Replicates retention and legal holds. If Disabled, the two buckets may differ in whether Object Lock is enabled.
                      Default: Enabled.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                  tags:
                    default: Enabled
                    description: |-
                      Replicates object tags and changes to them. Enabling it later also sends the tags of existing versions. Default:
                      Enabled.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                  versionDeletes:
                    description: |-
                      Enabled also sends permanent deletes to the destinations that cannot undo them: Azure, Google Cloud Storage, and a site
                      of release 0.4.0 without a recovery window. No effect otherwise. Default: Disabled.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                type: object
                x-kubernetes-validations:
                - message: versionDeletes requires deleteMarkers to be Enabled
                  rule: "!has(self.versionDeletes) || self.versionDeletes == 'Disabled' || self.deleteMarkers == 'Enabled'"
              siteRef:
                description: The local Site that holds the bucket.
                properties:
                  name:
                    description: Name of the object, in the same namespace.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - name
                type: object
              source:
                description: |-
                  An external bucket to replicate into the local bucket. It is only read. Set either source or destinations.
                  Default: none.
                properties:
                  bucket:
                    description: "Name of the bucket at the peer. Default: the local bucket's name."
                    maxLength: 63
                    minLength: 3
                    pattern: ^[a-z0-9][a-z0-9.-]*[a-z0-9]$
                    type: string
                  peer:
                    description: Name of a Peer of type S3 in the same namespace.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - peer
                type: object
              suspend:
                default: false
                description: "Pauses sending to all destinations. Changes wait in the change feed. Default: false."
                type: boolean
              synchronous:
                description: |-
                  Acknowledges a write that the rule replicates only after destinations have stored it. Default: replication is
                  asynchronous.
                properties:
                  onTimeout:
                    default: Fail
                    description: |-
                      Fail answers 503 after the timeout. Continue acknowledges the write, and replicates asynchronously until the links
                      have recovered. Default: Fail.
                    enum:
                    - Fail
                    - Continue
                    type: string
                  peers:
                    description: Whether One or All of the rule's destinations must have a write.
                    enum:
                    - One
                    - All
                    type: string
                  timeout:
                    default: 10s
                    description: |-
                      How long a write waits for enough links to be up, and then for the destinations to confirm it, from 100ms to 10m. It
                      must cover the transfer of the largest object. Default: 10s.
                    maxLength: 24
                    pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                    type: string
                    x-kubernetes-validations:
                    - message: timeout must be between 100ms and 10m
                      rule: duration(self) >= duration('100ms') && duration(self) <= duration('10m')
                required:
                - peers
                type: object
              transferClass:
                default: Interactive
                description: |-
                  Priority of this rule's transfers. Bulk gets one turn in eight at a bandwidth limit, and a smaller send
                  window. Default: Interactive.
                enum:
                - Interactive
                - Bulk
                type: string
            required:
            - bucket
            - siteRef
            type: object
            x-kubernetes-validations:
            - message: "filter.tags requires replicate.deleteMarkers: Disabled, because a delete marker has no tags"
              rule: "!has(self.filter) || !has(self.filter.tags) || self.filter.tags.size() == 0 || self.replicate.deleteMarkers == 'Disabled'"
            - message: set either destinations or source
              rule: has(self.source) != has(self.destinations)
          status:
            default:
              observedGeneration: -1
            description: Observed state of a ReplicationRule.
            properties:
              backlogBytes:
                description: Size in bytes of the versions that have not reached every peer.
                maxLength: 20
                pattern: ^[0-9]+(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$
                type: string
              backlogVersions:
                description: Number of versions that have not reached every peer.
                format: int64
                type: integer
              brakeReleased:
                description: Only release 0.4.0 and earlier set it.
                format: int64
                type: integer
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
              destinations:
                description: Status of each destination.
                items:
                  description: Observed state of one destination of a rule.
                  properties:
                    backlogBytes:
                      description: Size in bytes of the versions that have not reached this peer.
                      maxLength: 20
                      pattern: ^[0-9]+(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$
                      type: string
                    backlogVersions:
                      description: Number of versions that have not reached this peer.
                      format: int64
                      type: integer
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
                    existingObjects:
                      description: Progress of copying the versions that were written before the rule was created.
                      properties:
                        completionTime:
                          description: When the last existing version reached the peer.
                          format: date-time
                          type: string
                        copied:
                          default: 0
                          description: Number of listed versions that have reached the peer.
                          format: int64
                          type: integer
                        listed:
                          default: 0
                          description: Number of existing versions found so far.
                          format: int64
                          type: integer
                      type: object
                    lastReplicatedTime:
                      description: When this peer last acknowledged a version.
                      format: date-time
                      type: string
                    oldestPendingTime:
                      description: >-
                        Commit time of the oldest change that has not reached this peer. Unset if there
                        is none.
                      format: date-time
                      type: string
                    parkedVersions:
                      description: >-
                        Number of versions that failed repeatedly for this peer and are no longer
                        retried.
                      format: int64
                      type: integer
                    peer:
                      description: Name of the Peer, unique in this list.
                      maxLength: 253
                      minLength: 1
                      type: string
                  required:
                  - peer
                  type: object
                maxItems: 8
                type: array
                x-kubernetes-list-map-keys:
                - peer
                x-kubernetes-list-type: map
              measuredTime:
                description: When the lag and backlog were measured.
                format: date-time
                type: string
              observedGeneration:
                description: The metadata.generation that this status describes.
                format: int64
                type: integer
              oldestPendingTime:
                description: >-
                  Commit time of the oldest change that has not reached every peer. Unset if
                  there is none.
                format: date-time
                type: string
              parkedVersions:
                description: >-
                  Number of versions that failed repeatedly and are no longer retried. Fix the
                  cause, then run `isthmus rule retry`.
                format: int64
                type: integer
              peersReady:
                description: >-
                  Destinations within the recovery point objective out of all destinations, such
                  as `1/2`.
                type: string
            type: object
        required:
        - spec
        title: ReplicationRule
        type: object
    selectableFields:
    - jsonPath: .spec.bucket
    served: true
    storage: true
    subresources:
      status: {}
