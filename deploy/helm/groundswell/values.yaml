# Required: where you pushed the image of deploy/Containerfile, with a tag or digest.
image: ""
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# An existing Secret with a token from `swell fleet token`.
token:
  secret: groundswell-token
  key: token

# What each node runs, like [web, db].
components: []
# zone, environment and class of these nodes. They count only when a node joins; `swell fleet enrol` changes them later.
labels: {}
# Members outside the cluster, as HOST or HOST:PORT.
peers: []
elector: true

# On each node, for its key and data. It stays after `helm uninstall`.
dataPath: /var/lib/groundswell
# UDP and TCP. A node keeps the port with which it first joined.
port: 7946
# Without it only the cluster reaches the agents and their services.
hostNetwork: true

# Lets only these pods connect to each other, and whoever is listed here. It needs `hostNetwork: false`.
networkPolicy:
  enabled: false
  # Who else may reach `port`, like [{ ipBlock: { cidr: 10.0.0.0/8 } }].
  members: []
  # Ingress rules for the services' clients, like [{ ports: [{ port: 443 }] }].
  ingress: []

# The services run in the agent's container, so they count too.
resources:
  requests: { cpu: 50m, memory: 128Mi }
nodeSelector:
  kubernetes.io/os: linux
tolerations: []
