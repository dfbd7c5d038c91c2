# Written by `isthmus tools crds`; change src/rule/src/resource instead.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: failovergroups.replication.isthmus.dev
spec:
  group: replication.isthmus.dev
  names:
    categories:
    - isthmus
    kind: FailoverGroup
    plural: failovergroups
    singular: failovergroup
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.role
      name: Role
      type: string
    - jsonPath: .status.activeSite
      name: Active
      type: string
    - jsonPath: .status.term
      name: Term
      type: integer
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
          FailoverGroup lets sites switch a group of buckets between an active site and
          standbys. Each member needs one.
        properties:
          spec:
            description: |-
              Lets the listed peers make this site the active site or a standby for some buckets. Each member needs a FailoverGroup
              with the same name and buckets.
            properties:
              buckets:
                default:
                  include:
                  - "*"
                description: >-
                  The buckets that switch together. A change takes effect only while all sites
                  are active.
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
              confirmStart:
                description: |-
                  Makes the site wait after each start until all members or `isthmus failover confirm` have confirmed its role. Disabled
                  applies only while all sites are active: the site then waits for 4 s, and can accept writes although a forced failover has
                  replaced it. Default: Enabled.
                enum:
                - Enabled
                - Disabled
                - null
                type: string
              fence:
                description: |-
                  What keeps clients away while a site on an external store is a standby: only a load balancer that follows the health URLs,
                  or also a statement that isthmus adds to each bucket's policy. Such a site must set it. Default: none.
                enum:
                - LoadBalancer
                - BucketPolicy
                - null
                type: string
              peers:
                description: |-
                  The Peers of all other members, each as `{name: ams}` or as a plain name. A site that joins the site replication
                  without a FailoverGroup of its own becomes a member too.
                items:
                  maxLength: 253
                  minLength: 1
                  properties:
                    name:
                      description: Name of the Peer.
                      maxLength: 253
                      minLength: 1
                      type: string
                  x-kubernetes-preserve-unknown-fields: true
                maxItems: 32
                minItems: 1
                type: array
              siteRef:
                description: The Site that this resource belongs to.
                properties:
                  name:
                    description: Name of the object, in the same namespace.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - name
                type: object
              switch:
                description: "Starts a planned switch, which loses no write. Default: none."
                properties:
                  fromTerm:
                    description: |-
                      The group's current term, from its status. The request does nothing in any other term, so an outdated manifest
                      cannot move the role.
                    format: int64
                    minimum: 0.0
                    type: integer
                  timeout:
                    description: "Time after which an unfinished switch is undone, from 1s to 1h. Change it to try again. Default: 30s."
                    maxLength: 24
                    pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                    type: string
                    x-kubernetes-validations:
                    - message: timeout must be between 1s and 1h
                      rule: duration(self) >= duration('1s') && duration(self) <= duration('1h')
                  to:
                    description: The siteID of the site that becomes active, or `*` for all sites.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - fromTerm
                - to
                type: object
            required:
            - peers
            - siteRef
            type: object
          status:
            default:
              observedGeneration: -1
            description: Observed state of a FailoverGroup.
            properties:
              activeSite:
                description: The siteID of the only site that accepts writes, or `*` if all do.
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
              lateWrites:
                description: The number of keys whose late writes have been neither accepted nor dismissed.
                format: int64
                type: integer
              observedGeneration:
                description: The metadata.generation that this status describes.
                format: int64
                type: integer
              role:
                description: "This site's role: active, standby, leaving, arriving or unconfirmed."
                type: string
              term:
                description: A number that increases with every change of the roles.
                format: int64
                type: integer
            type: object
        required:
        - spec
        title: FailoverGroup
        type: object
    served: true
    storage: true
    subresources:
      status: {}
