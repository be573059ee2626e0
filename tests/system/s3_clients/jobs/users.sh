# A set-up script with users, policies and a service account, written for MinIO. Each secret is NAME-secret.
mc alias set store "$AWS_ENDPOINT_URL" "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY"
mc mb --ignore-existing --with-lock store/app

add_user() { # NAME POLICY...
    mc admin user add store "$1" "$1-secret"
    mc admin policy attach store "${@:2}" --user "$1"
}

for file in policies/*.json; do
    mc admin policy create store "$(basename "$file" .json)" "$file"
done

mc admin user add store newcomer newcomer-secret
add_user service service
add_user operator readwrite
add_user viewer readonly
add_user uploader writeonly
add_user owner owner
add_user tenant tenant
add_user auditor audit tagging
add_user maintainer maintenance

mc admin user svcacct add store service --access-key worker --secret-key worker-secret --policy worker.json
