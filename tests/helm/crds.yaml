# Not the operators' own definitions: only the fields that the chart uses, so that a misspelled one is refused.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: clusters.postgresql.cnpg.io}
spec:
  group: postgresql.cnpg.io
  scope: Namespaced
  names: {kind: Cluster, plural: clusters}
  versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          type: object
          properties:
            spec:
              type: object
              properties:
                topologySpreadConstraints: {type: array, items: {type: object, x-kubernetes-preserve-unknown-fields: true}}
                instances: {type: integer}
                affinity:
                  type: object
                  properties: {podAntiAffinityType: &string {type: string}, topologyKey: *string}
                storage:
                  type: object
                  properties: {size: *string, storageClass: *string}
                bootstrap:
                  type: object
                  properties:
                    initdb:
                      type: object
                      properties: {database: *string, owner: *string, encoding: *string, dataChecksums: {type: boolean}}
                    recovery:
                      type: object
                      properties: {database: *string, owner: *string, backup: {type: object, properties: {name: *string}}}
                postgresql:
                  type: object
                  properties:
                    parameters: {type: object, additionalProperties: *string}
                    synchronous:
                      type: object
                      required: [method, number]
                      properties:
                        method: {type: string, enum: [any, first]}
                        number: {type: integer}
                        dataDurability: {type: string, enum: [required, preferred]}
                        failoverQuorum: {type: boolean}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: servicemonitors.monitoring.coreos.com}
spec:
  group: monitoring.coreos.com
  scope: Namespaced
  names: {kind: ServiceMonitor, plural: servicemonitors}
  versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          type: object
          properties:
            spec:
              type: object
              properties:
                selector:
                  type: object
                  properties: {matchLabels: &strings {type: object, additionalProperties: &string {type: string}}}
                endpoints:
                  type: array
                  items:
                    type: object
                    properties:
                      port: *string
                      path: *string
                      scheme: *string
                      tlsConfig: {type: object, properties: {insecureSkipVerify: {type: boolean}}}
                      honorLabels: {type: boolean}
                      authorization: {type: object, properties: {credentials: *strings}}
                      relabelings: {type: array, items: *strings}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: prometheusrules.monitoring.coreos.com}
spec:
  group: monitoring.coreos.com
  scope: Namespaced
  names: {kind: PrometheusRule, plural: prometheusrules}
  versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          type: object
          properties:
            spec:
              type: object
              properties:
                groups: {type: array, items: {type: object, x-kubernetes-preserve-unknown-fields: true}}
