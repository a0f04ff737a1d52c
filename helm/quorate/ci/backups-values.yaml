# Backs up to S3 every six hours and keeps one week. The Secret `s3` holds the credentials.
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
