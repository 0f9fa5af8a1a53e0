# every key of docs/settings.md
ssh: true
owner: platform
backup:
  to:
    - /srv/op/dest
    - /srv/op/dest2
  recipients:
    - age1378e2c2kvyurcetpaxzh0kt8352c0hve5kgg44dpzy3f29ldz5dqvy8q2r
    - "@/srv/op/recipients"
  keep: hourly=24,daily=7,weekly=4,min=3
  compress: true
  recovery-set: false
  metrics-file: /srv/op/etcd.prom
