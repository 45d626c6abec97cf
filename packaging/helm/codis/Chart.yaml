apiVersion: v2
name: codis
description: Many Redis servers that look like one
type: application
version: 0.7.0
