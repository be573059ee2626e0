# Users, policies and keys, as set-up scripts for MinIO manage them. Repeatable, like those scripts.
cat >policy.json <<POLICY
{"Version": "2012-10-17", "Statement": [
  {"Effect": "Allow", "Action": ["s3:GetObject", "s3:PutObject"], "Resource": ["arn:aws:s3:::$BUCKET/*"]}]}
POLICY
mc admin info r
mc mb --ignore-existing "r/$BUCKET"
mc quota set "r/$BUCKET" --size 1MiB
mc admin policy create r mc-app policy.json
mc admin user add r mc-alice alice-secret
mc admin policy attach r mc-app --user mc-alice
mc admin user svcacct info r mc-worker ||
    mc admin user svcacct add r mc-alice --access-key mc-worker --secret-key worker-secret --name worker
