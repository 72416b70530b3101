apiVersion: v2
name: lockdoctor
description: Find leaked etcd locks, with proof, from within a cluster.
type: application
version: 0.14.0
appVersion: "0.14.0"
