apiVersion: v2
name: lockdoctor
description: Find leaked etcd locks, with proof, from within a cluster.
type: application
version: 0.13.0
appVersion: "0.13.0"
