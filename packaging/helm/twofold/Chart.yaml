apiVersion: v2
name: twofold
description: A distributed in-memory database
type: application
version: 0.1.0
kubeVersion: ">=1.31.0-0"
