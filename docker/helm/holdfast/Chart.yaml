apiVersion: v2
name: holdfast
description: S3-compatible object store, as one pod or as a cluster
type: application
version: 0.24.0
appVersion: 0.24.0
kubeVersion: ">=1.25.0-0"
