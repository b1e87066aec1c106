# Restores a snapshot of backup.yaml into a new volume for quorate-0. docs/kubernetes.md has the steps before and after.
# Replace TIME with the time of the snapshot, such as 2026-12-21T18:16:13Z for snapshot-20261221T181613Z.db.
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
          image: quorate:0.9.0
          # The flags after --time are those of quorate-0 in quorate.yaml.
          command:
            - quoratectl
            - backup
            - restore
            - /backup
            - --time=TIME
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
