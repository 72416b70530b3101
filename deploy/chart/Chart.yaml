apiVersion: v2
name: lockdoctor
description: Find leaked etcd locks, with proof, from within a cluster.
type: application
version: 2.0.0
appVersion: "2.0.0"
