apiVersion: v2
name: walrusmq
description: WalrusMQ, a Kafka-compatible broker
type: application
keywords: [kafka, streaming, queue]
kubeVersion: ">=1.28.0-0"
# deploy/generate.py copies both versions from the package.
version: 0.15.0
appVersion: 0.15.0
