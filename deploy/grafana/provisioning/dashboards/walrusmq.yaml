apiVersion: 1
providers:
  - name: WalrusMQ
    folder: WalrusMQ
    type: file
    options:
      path: /etc/grafana/dashboards
