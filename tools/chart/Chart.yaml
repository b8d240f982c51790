apiVersion: v2
name: ouro
description: A Redis-compatible cluster behind one address, which survives failures and scales
type: application
version: 0.7.0
appVersion: 0.7.0
kubeVersion: ">=1.25.0-0"
