apiVersion: v2
name: lockdoctor
description: Find leaked etcd locks, with proof, from within a cluster.
type: application
version: 1.4.0
appVersion: "1.4.0"
