x-base: &b {cmd: "a\tb\u00a0", env: [A=no]}
jobs:
- {<<: *b, name: 010}
---
targets: [{name: t, kind: slack, url: u}]
groups: []
