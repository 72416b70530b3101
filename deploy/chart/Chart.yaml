apiVersion: v2
name: lockdoctor
description: Find leaked etcd locks, with proof, from within a cluster.
type: application
version: 3.2.0
appVersion: "3.2.0"
