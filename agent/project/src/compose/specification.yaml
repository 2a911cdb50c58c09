# The keys of the Compose specification, each with a value that makes a difference, under the JSON pointer of their table.
# A table that is refused or warned of as a whole stands for its keys. These are left out:
# - Compose acts on them itself: build, env_file, extends, include, label_file, name, profiles, a secret's or config's environment.
# - They are read outside the translation: image, platform, and a volume's name and external.
# - They do nothing to a detached container on Linux: attach, attachable, consistency, version, a port's name and
#   app_protocol, a secret's or config's name.
"/services/a":
  annotations: {a: b}
  blkio_config: {weight: 9}
  build: {sbom: "true"}
  cap_add: [NET_ADMIN]
  cap_drop: [ALL]
  cgroup: host
  cgroup_parent: a
  command: [a]
  container_name: c
  cpu_count: 2
  cpu_percent: 50
  cpu_period: 50000
  cpu_quota: 50000
  cpu_rt_period: 9
  cpu_rt_runtime: 9
  cpu_shares: 512
  cpus: 2
  cpuset: 0-1
  credential_spec: {file: a}
  develop: {watch: [{path: a}]}
  device_cgroup_rules: ["c 1:3 mr"]
  dns: [192.0.2.1]
  dns_opt: [use-vc]
  dns_search: [a.test]
  domainname: a.test
  entrypoint: [a]
  environment: {A: b}
  external_links: [c]
  extra_hosts: [a=192.0.2.1]
  group_add: [mail]
  hostname: c
  init: true
  ipc: host
  isolation: process
  labels: {a: b}
  links: ["b:c"]
  logging: {driver: syslog}
  mac_address: a
  mem_limit: 90000000
  mem_reservation: 90000000
  mem_swappiness: 9
  memswap_limit: 90000000
  models: {a: {model_var: A}}
  network_mode: host
  oom_kill_disable: true
  oom_score_adj: 9
  pid: host
  pids_limit: 9
  post_start: [{command: a}]
  pre_start: [{command: a}]
  pre_stop: [{command: a}]
  privileged: true
  provider: {type: a}
  pull_policy: missing
  pull_refresh_after: 1h
  read_only: true
  restart: always
  runtime: runsc
  scale: 2
  security_opt: [no-new-privileges]
  shm_size: 90000000
  stdin_open: true
  stop_grace_period: 1m
  stop_signal: SIGINT
  storage_opt: {size: 1G}
  sysctls: {net.a: 1}
  tmpfs: [/run]
  tty: true
  ulimits: {nofile: {soft: 1, hard: 2}}
  use_api_socket: true
  user: a
  userns_mode: host
  uts: host
  volumes_from: [b]
  working_dir: /a
"/services/b":
  expose: ["81"]
"/services/a/configs/0":
  gid: 1
  mode: 256
  source: other
  target: /a
  uid: 1
"/services/a/secrets/0":
  gid: 1
  mode: 256
  source: other
  target: /a
  uid: 1
"/services/a/depends_on/b":
  condition: service_completed_successfully
  required: false
  restart: true
"/services/a/deploy":
  endpoint_mode: vip
  labels: {a: b}
  mode: global
  replicas: 2
  rollback_config: {delay: 1s}
  update_config: {order: stop-first}
"/services/a/deploy/placement":
  constraints: [node.labels.a==b]
  max_replicas_per_node: 1
  preferences: [{spread: a}]
"/services/a/deploy/resources": {}
"/services/a/deploy/resources/limits":
  cpus: 2
  memory: 90000000
  pids: 9
"/services/a/deploy/resources/reservations":
  cpus: 2
  generic_resources: [{discrete_resource_spec: {kind: a}}]
  memory: 90000000
"/services/a/deploy/resources/reservations/devices/0":
  capabilities: [gpu, video]
  count: 2
  device_ids: [a]
  driver: other
  options: {a: b}
"/services/a/gpus/0":
  capabilities: [gpu, video]
  count: 2
  device_ids: [a]
  driver: other
  options: {a: b}
"/services/a/deploy/restart_policy":
  condition: none
  delay: 1s
  max_attempts: 2
  window: 1s
"/services/a/devices/0":
  permissions: r
  source: /dev/b
  target: /dev/b
"/services/a/healthcheck":
  disable: true
  interval: 1s
  retries: 9
  start_interval: 1s
  start_period: 1h
  test: [CMD, b]
  timeout: 1s
"/services/a/networks/second":
  aliases: [c]
  driver_opts: {a: b}
  gw_priority: 1
  interface_name: a
  ipv4_address: 192.0.2.1
  ipv6_address: "2001:db8::1"
  link_local_ips: [a]
  mac_address: a
  priority: 1
"/services/a/ports/0":
  host_ip: 127.0.0.1
  mode: host
  protocol: udp
  published: "81"
  target: 81
"/services/a/volumes/0":
  image: {subpath: a}
  read_only: true
  source: other
  target: /b
  type: npipe
"/services/a/volumes/0/volume":
  labels: {a: b}
  nocopy: true
  subpath: a
"/services/a/volumes/1/bind":
  create_host_path: false
  propagation: shared
  recursive: disabled
  selinux: z
"/services/a/volumes/2":
  read_only: true
"/services/a/volumes/2/tmpfs":
  mode: 448
  size: 9000
"/networks/first":
  driver: overlay
  driver_opts: {a: b}
  enable_ipv4: false
  enable_ipv6: true
  external: true
  internal: true
  labels: {a: b}
  name: other
"/networks/first/ipam":
  config: [{subnet: 192.0.2.0/24}]
  driver: other
  options: {a: b}
"/volumes/data":
  driver: other
  driver_opts: {a: b}
  labels: {a: b}
"/configs/text":
  content: b
  external: true
  file: /no/such/file
  labels: {a: b}
  template_driver: golang
"/secrets/text":
  driver: a
  driver_opts: {a: b}
  external: true
  file: /no/such/file
  labels: {a: b}
  template_driver: golang
"":
  models: {a: {model: a}}
