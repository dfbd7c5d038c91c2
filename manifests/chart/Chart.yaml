apiVersion: v2
name: isthmus
description: An S3-compatible object store with active-active bucket replication between clusters.
type: application
# Both versions equal the version of the binary.
version: 0.4.0
appVersion: "0.4.0"
keywords: [s3, object-storage, replication]
