roles:
  - name: web-operator
    verbs: [view, output, run, cancel, shell]
    labels: {role: web}
  - name: nginx-restarter
    verbs: [run]
    jobs: [restart-nginx]

users:
  - name: ann
    roles: [operator]
  - name: bob
    roles: [viewer, web-operator]
  - name: deploy-bot
    roles: [nginx-restarter]

# Members of these groups of the identity provider get the roles at single sign-on.
mappings:
  - name: On-call engineers
    roles: [viewer, nginx-restarter]
