apiVersion: v2
name: groundswell
description: A Groundswell agent on each node, so that the cluster's nodes are a fleet
type: application
version: 0.1.0
