# mc's administrative commands, with default options. test_mc_commands.py runs each line in a shell of its own, on an
# empty server. "# fails" marks the lines that fail on MinIO.

mc alias set my "$AWS_ENDPOINT_URL" "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY"
mc mb my/bkt

# Quotas and the server
mc quota info my/bkt
mc quota set my/bkt --size 10GiB
mc quota info my/bkt
mc quota clear my/bkt
mc admin info my

# Users and policies
mc admin user add my alice alice-secret
mc admin user info my alice
mc admin policy create my app policy.json
mc admin policy ls my
mc admin policy info my app
mc admin policy attach my app --user alice
mc admin policy attach my missing --user alice # fails
mc admin policy entities my
mc admin user policy my alice
mc admin user disable my alice
mc admin user ls my
mc admin user enable my alice
mc admin policy rm my app # fails

# Service accounts
mc admin user svcacct add my alice
mc admin user svcacct ls my alice
mc admin user svcacct rm my "$(mc --json admin user svcacct ls my alice | cut -d'"' -f8)"
mc admin user svcacct add my alice --access-key worker --secret-key worker-secret
mc admin user svcacct info my worker
mc admin user svcacct info my worker --policy
mc admin user svcacct edit my worker --policy policy.json
mc admin user svcacct info my worker
mc admin user svcacct disable my worker
mc admin user svcacct enable my worker
mc admin user svcacct edit my worker --policy empty.json
mc admin user svcacct info my worker
mc admin accesskey info my worker
mc admin accesskey ls my alice
mc admin accesskey edit my worker --name nightly
mc admin accesskey disable my worker
mc admin accesskey enable my worker
mc admin accesskey rm my worker
mc admin user svcacct rm my worker # fails
mc admin user svcacct info my worker # fails
mc admin accesskey create my
mc admin accesskey ls my

# Removal
mc admin group add my team alice
mc admin policy detach my app --user alice
mc admin policy rm my app
mc admin policy info my app # fails
mc admin user rm my alice
mc admin user info my alice # fails
