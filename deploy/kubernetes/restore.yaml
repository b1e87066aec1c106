# Restores a snapshot of backup.yaml into a new volume for quorate-0. docs/kubernetes.md has the steps before and after.
# Replace SNAPSHOT with the name of the file, which the log of each backup job contains.
# Keep all members stopped for the longest TTL of your locks and elections, or an election can have two leaders.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-quorate-0
  labels: {app.kubernetes.io/name: quorate}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 20Gi}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: quorate-restore
spec:
  template:
    spec:
      restartPolicy: Never
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: restore
          image: quorate:0.6.0
          # The first two flags keep fencing tokens growing, and make watchers read their keys again. If the cluster has
          # been restored since the snapshot, add the amount that was skipped then. The other flags are those of
          # quorate-0 in quorate.yaml.
          command:
            - quoratectl
            - snapshot
            - restore
            - /backup/SNAPSHOT
            - --bump-revision=1000000000
            - --mark-compacted
            - --name=quorate-0
            - --data-dir=/var/lib/quorate/data
            - --initial-advertise-peer-urls=https://quorate-0.quorate:2380
            - --initial-cluster=quorate-0=https://quorate-0.quorate:2380,quorate-1=https://quorate-1.quorate:2380,quorate-2=https://quorate-2.quorate:2380
            - --initial-cluster-token=$(POD_NAMESPACE)-quorate
          env:
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: backup, mountPath: /backup}
            - {name: data, mountPath: /var/lib/quorate}
      volumes:
        - name: backup
          persistentVolumeClaim: {claimName: quorate-backup}
        - name: data
          persistentVolumeClaim: {claimName: data-quorate-0}
