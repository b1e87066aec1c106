# A cluster of three members with TLS, each on its own node. Before you apply it:
#
# 1. Load the image on every node, `ctr --namespace=k8s.io images import quorate-0.9.0-image.tar`, or push it to your
#    registry and change `image:` below.
# 2. Create the secrets quorate-server (for members) and quorate-client (for clients), with cert-manager:
#      kubectl apply -f certificates.yaml
#    or without it:
#      quoratectl cert init --kubernetes=default
#      kubectl create secret generic quorate-server --from-file=certs/quorate-server
#      kubectl create secret generic quorate-client --from-file=certs/quorate-client
#
# Once the pods of a new cluster are running, let them form it. Do not automate this: after a loss of volumes, it would
# start an empty cluster.
#
#      for N in 0 1 2; do kubectl exec quorate-$N -- quoratectl member init --data-dir=/var/lib/quorate/data; done
#
# Clients use https://quorate-client:2379. Members notice renewed certificates by themselves.
#
# To serve Redis, ZooKeeper or DynamoDB clients too, uncomment the port of that API in the service quorate-client, and
# its flag in the StatefulSet. These ports also use TLS and require a client certificate.
apiVersion: v1
kind: Service
metadata:
  name: quorate
  labels: {app.kubernetes.io/name: quorate}
spec:
  # The names of the members, which must resolve before the members are ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: quorate}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
---
apiVersion: v1
kind: Service
metadata:
  name: quorate-client
  labels: {app.kubernetes.io/name: quorate}
spec:
  selector: {app.kubernetes.io/name: quorate}
  ports:
    - {name: client, port: 2379}
    # - {name: redis, port: 6379}
    # - {name: zookeeper, port: 2281}
    # - {name: dynamodb, port: 8000}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
spec:
  # Two of three members are a majority.
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: quorate}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
  labels: {app.kubernetes.io/name: quorate}
spec:
  serviceName: quorate
  replicas: 3
  # A new cluster needs a majority, so the members have to start together.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: quorate}
  template:
    metadata:
      labels: {app.kubernetes.io/name: quorate}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "2381"
    spec:
      # A leader transfers leadership before it exits.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: quorate}
      containers:
        - name: quorate
          image: quorate:0.9.0
          # Members recognize each other by a name in the certificate that they share, instead of by the address of a
          # connection. That address is checked with DNS, whose caches would keep a new pod out for 30 s.
          args:
            - --name=$(POD_NAME)
            - --data-dir=/var/lib/quorate/data
            - --listen-client-urls=https://0.0.0.0:2379
            - --advertise-client-urls=https://$(POD_NAME).quorate:2379
            - --listen-peer-urls=https://0.0.0.0:2380
            - --initial-advertise-peer-urls=https://$(POD_NAME).quorate:2380
            - --initial-cluster=quorate-0=https://quorate-0.quorate:2380,quorate-1=https://quorate-1.quorate:2380,quorate-2=https://quorate-2.quorate:2380
            - --initial-cluster-token=$(POD_NAMESPACE)-quorate
            - --listen-metrics-urls=http://0.0.0.0:2381
            - --cert-file=/etc/quorate/tls/tls.crt
            - --key-file=/etc/quorate/tls/tls.key
            - --trusted-ca-file=/etc/quorate/tls/ca.crt
            - --client-cert-auth=true
            - --peer-cert-file=/etc/quorate/tls/tls.crt
            - --peer-key-file=/etc/quorate/tls/tls.key
            - --peer-trusted-ca-file=/etc/quorate/tls/ca.crt
            - --peer-client-cert-auth=true
            - --peer-skip-client-san-verification=true
            - --peer-cert-allowed-hostname=quorate-0.quorate
            - --auto-compaction-retention=1h
            - --quorate-self-repair
            # - --quorate-redis-urls=rediss://0.0.0.0:6379
            # - --quorate-zookeeper-urls=zookeepers://0.0.0.0:2281
            # - --quorate-dynamodb-urls=https://0.0.0.0:8000
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            # Loading a large store takes a while.
            failureThreshold: 120
            periodSeconds: 5
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            # Readiness ignores the CORRUPT alarm: it would make all members unready, and clients could not even read.
            httpGet: {path: "/readyz?exclude=data_corruption", port: metrics}
            # Rollouts and drains stop the next member once this one is ready. Its name must lead to it by then, and DNS
            # caches names for 30 s.
            initialDelaySeconds: 35
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: 250m, memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quorate}
            - {name: tls, mountPath: /etc/quorate/tls, readOnly: true}
      volumes:
        - name: tls
          secret: {secretName: quorate-server}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
