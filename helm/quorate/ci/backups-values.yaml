# A backup to S3 every six hours, and those of a week are kept. The secret `s3` has the key.
insecure: true
config:
  backup-to: s3://backups/quorate
  backup-every: 6h
  backup-keep: 28
extraEnv:
  - name: AWS_REGION
    value: eu-central-1
  - name: AWS_ACCESS_KEY_ID
    valueFrom:
      secretKeyRef: { name: s3, key: id }
  - name: AWS_SECRET_ACCESS_KEY
    valueFrom:
      secretKeyRef: { name: s3, key: secret }
