apiVersion: v2
name: fairlane
description: A replicated job queue with strict concurrency limits and fair scheduling across users
type: application
version: 0.4.0
appVersion: "0.4.0"
kubeVersion: ">=1.27.0-0"
home: https://github.com/fairlane-scheduler/fairlane
