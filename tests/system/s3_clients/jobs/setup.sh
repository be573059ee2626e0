# An application's set-up script, written for MinIO.
mc alias set store "$AWS_ENDPOINT_URL" "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY"
mc ready store

mc mb --ignore-existing store/assets store/media store/logs
mc anonymous set download store/assets
mc anonymous set download store/media/public
mc mirror --preserve --overwrite source store/assets
mc cp source/a store/media/public/a
mc cp source/a store/media/private/a

mc ilm rule ls store/logs || mc ilm rule add --expire-days 7 --prefix app/ store/logs
mc cp source/a store/logs/app/a
mc cp source/a store/logs/index

mc mb --ignore-existing --with-lock store/records
mc retention set --default compliance 30d store/records
mc ilm rule ls store/records || mc ilm rule add --noncurrent-expire-days 14 store/records
mc mirror --preserve --overwrite source store/records

mc mb --ignore-existing --with-lock store/drafts
mc mirror --overwrite source store/drafts
mc retention set governance 1y store/drafts/a
mc legalhold set store/drafts/empty
