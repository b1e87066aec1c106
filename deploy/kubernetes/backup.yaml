# Saves a verified snapshot every hour and keeps the newest 48, for the cluster of quorate.yaml.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: quorate-backup
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 50Gi}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: quorate-backup
spec:
  schedule: "0 * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # A backup that hangs must not prevent the next ones. Raise this if a snapshot takes hours.
      activeDeadlineSeconds: 10800
      template:
        spec:
          restartPolicy: OnFailure
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            fsGroup: 65532
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: quorate:0.9.0
              command:
                - quoratectl
                - --endpoints=https://quorate-client:2379
                - --cacert=/etc/quorate/tls/ca.crt
                - --cert=/etc/quorate/tls/tls.crt
                - --key=/etc/quorate/tls/tls.key
                - backup
                - run
                - --dir=/backup
                - --keep=48
                - --once
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: backup, mountPath: /backup}
                - {name: tls, mountPath: /etc/quorate/tls, readOnly: true}
          volumes:
            - name: backup
              persistentVolumeClaim: {claimName: quorate-backup}
            - name: tls
              secret: {secretName: quorate-client}
