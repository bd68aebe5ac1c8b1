groups:
  - name: web
    selection: role=web
  - name: databases
    selection: role=db
