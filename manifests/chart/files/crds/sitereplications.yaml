# Written by `isthmus tools crds`; change src/rule/src/resource instead.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: sitereplications.replication.isthmus.dev
spec:
  group: replication.isthmus.dev
  names:
    categories:
    - isthmus
    kind: SiteReplication
    plural: sitereplications
    singular: sitereplication
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.peersReady
      name: Peers
      type: string
    - jsonPath: .spec.historyWindow
      name: History
      type: string
    - jsonPath: .spec.recoveryWindow
      name: Recovery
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
          SiteReplication replicates present and future buckets, their settings and the
          accounts. Each peer needs one too.
        properties:
          spec:
            description: The peers, and what this site agrees to share with them.
            properties:
              accounts:
                default: Disabled
                description: |-
                  Shares users, groups, policies and keys. This gives the peers' administrators full access to this site. Default:
                  Disabled.
                enum:
                - Enabled
                - Disabled
                type: string
              buckets:
                default:
                  include:
                  - "*"
                description: >-
                  The buckets to replicate. A ReplicationRule for the same bucket and peer takes
                  precedence.
                properties:
                  exclude:
                    description: "Names and patterns of buckets to leave out, even if they are included. Default: none."
                    items:
                      maxLength: 63
                      minLength: 1
                      pattern: ^([a-z0-9][a-z0-9.-]+[a-z0-9]|([a-z0-9][a-z0-9.-]*)?\*)$
                      type: string
                    maxItems: 256
                    type: array
                  include:
                    default:
                    - "*"
                    description: "Names of buckets, or patterns that end in `*`, such as `team-*`. Default: `*`."
                    items:
                      maxLength: 63
                      minLength: 1
                      pattern: ^([a-z0-9][a-z0-9.-]+[a-z0-9]|([a-z0-9][a-z0-9.-]*)?\*)$
                      type: string
                    maxItems: 256
                    minItems: 1
                    type: array
                type: object
              historyWindow:
                description: |-
                  How many days this site keeps a version after it was overwritten or deleted, such as `30d`. It does not apply to a
                  bucket for which anybody has asked for versioning, or that has its own rule for noncurrent versions. Default: the
                  recovery window.
                maxLength: 6
                pattern: ^[1-9][0-9]{0,4}d$
                type: string
              introductions:
                default: Disabled
                description: |-
                  Lets the peers with direction Both introduce further sites, which are added to peers. A resource that Git or
                  another tool manages is never changed; its status says what to add. Default: Disabled.
                enum:
                - Enabled
                - Disabled
                type: string
              overrides:
                description: |-
                  Settings that replace those of every other resource for the buckets in buckets.include. The resource must list those
                  buckets by name, and have no peers. Default: none.
                properties:
                  keepVersions:
                    description: |-
                      Keeps old versions as PutBucketVersioning does: at every site, and also after this field is removed. No window expires
                      them, but the buckets' own lifecycle rules still do. Default: false.
                    type: boolean
                  recoveryWindow:
                    description: |-
                      The buckets' recovery window, such as `7d`. Their peers follow it if they have no length of their own for them. `none`
                      ends the window of buckets that are not replicated. Default: that of their rules, their class or the site.
                    maxLength: 6
                    pattern: ^([1-9][0-9]{0,4}d|none)$
                    type: string
                type: object
              peers:
                description: "The sites to replicate with. Only what both sites allow is replicated. Default: none."
                items:
                  description: A site that this one replicates with.
                  properties:
                    direction:
                      default: Both
                      description: "Whether this site sends to the peer, receives from it, or both. Default: Both."
                      enum:
                      - Both
                      - Send
                      - Receive
                      type: string
                    name:
                      description: >-
                        Name of a Peer of type Replicator. A Peer can be in only one SiteReplication of
                        a Site.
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
              recoveryWindow:
                description: |-
                  How many days this site can restore whatever was overwritten, deleted or expired in the selected buckets, such as
                  `30d`, also without peers.
                  Unless anybody has asked for versioning, versions expire that long after they become noncurrent, except for those
                  that already were. Default: 30 days for a replicated bucket, or no time limit if this site only receives it.
                maxLength: 6
                pattern: ^[1-9][0-9]{0,4}d$
                type: string
              removedSites:
                description: "IDs of former members, which are not introduced again. Default: none."
                items:
                  maxLength: 32
                  minLength: 1
                  pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                  type: string
                maxItems: 256
                type: array
              settings:
                default: Disabled
                description: |-
                  Shares the buckets' settings, including their policies. This lets the peers' administrators decide who may access
                  those buckets here. Deny statements, public access blocks and expiry rules follow without it. Default: Disabled.
                enum:
                - Enabled
                - Disabled
                type: string
              siteRef:
                description: The local Site.
                properties:
                  name:
                    description: Name of the object, in the same namespace.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - name
                type: object
              suspend:
                default: false
                description: "Pauses the sending of objects, and the exchange of buckets, settings and accounts. Default: false."
                type: boolean
              template:
                default:
                  readFromPeers: Disabled
                  replicate:
                    deleteMarkers: Enabled
                  transferClass: Interactive
                description: The options of the rule for each bucket and peer.
                properties:
                  bandwidthLimit:
                    description: |-
                      Maximum bytes per second for each bucket and peer. The Peer and the Site have limits for all buckets together.
                      Default: no limit.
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
                  conditionalWrites:
                    description: |-
                      Changes where the conditional writes (If-Match, If-None-Match) of two-way buckets are decided. Default: one site is chosen
                      automatically for each bucket and decides for all.
                    properties:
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
                  holdRecoverableDeletes:
                    description: No effect; remove it.
                    type: boolean
                  ordering:
                    description: |-
                      With CommitOrder, a client that sees a write at a peer also sees every write that was acknowledged before it began.
                      PerKey or None preserves order only within each key. A resource without peers sets the default for all rules of its
                      buckets, and replaces other templates for those that it lists by name. Default: CommitOrder between bundled stores.
                    enum:
                    - None
                    - CommitOrder
                    - PerKey
                    - null
                    type: string
                  readFromPeers:
                    default: Disabled
                    description: "Proxies a GET to the peers if the object has not arrived here yet. Default: Disabled."
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                  recoveryPointObjective:
                    description: "Maximum acceptable replication lag, from 1s to 24h. Default: none."
                    maxLength: 24
                    pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                    type: string
                    x-kubernetes-validations:
                    - message: recoveryPointObjective must be between 1s and 24h
                      rule: duration(self) >= duration('1s') && duration(self) <= duration('24h')
                  replicate:
                    default:
                      deleteMarkers: Enabled
                    description: The kinds of deletes to replicate.
                    properties:
                      deleteMarkers:
                        default: Enabled
                        description: "Sends deletes: delete markers, their removal, and permanent deletes. Default: Enabled."
                        enum:
                        - Enabled
                        - Disabled
                        type: string
                      versionDeletes:
                        description: |-
                          Enabled also exchanges permanent deletes with a site of release 0.4.0 that cannot undo them. No effect otherwise.
                          Default: Disabled.
                        enum:
                        - Enabled
                        - Disabled
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: versionDeletes requires deleteMarkers to be Enabled
                      rule: "!has(self.versionDeletes) || self.versionDeletes == 'Disabled' || self.deleteMarkers == 'Enabled'"
                  transferClass:
                    default: Interactive
                    description: "Priority of the transfers when bandwidth is limited. Default: Interactive."
                    enum:
                    - Interactive
                    - Bulk
                    type: string
                type: object
            required:
            - siteRef
            type: object
          status:
            default:
              observedGeneration: -1
            description: Observed state of a SiteReplication.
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
              peers:
                description: Status of each peer.
                items:
                  description: Observed state of the replication with one peer.
                  properties:
                    message:
                      description: The problem and its remedy.
                      type: string
                    name:
                      description: Name of the Peer.
                      type: string
                    reason:
                      description: Replicating, or the reason code of the first problem.
                      type: string
                  required:
                  - name
                  - reason
                  type: object
                type: array
              peersReady:
                description: Peers with which replication works, out of all peers, such as `1/2`.
                type: string
            type: object
        required:
        - spec
        title: SiteReplication
        type: object
    served: true
    storage: true
    subresources:
      status: {}
