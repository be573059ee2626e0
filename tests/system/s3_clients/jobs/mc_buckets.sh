# mc's commands for buckets and objects, with default options. test_mc_commands.py runs each line in a shell of its own, on an
# empty server. "# fails" marks the lines that fail on MinIO.

mc alias set my "$AWS_ENDPOINT_URL" "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY" $API
mc alias set other "$AWS_ENDPOINT_URL" "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY" $API
mc alias list my
mc ready my

# Buckets and objects
mc mb my/bkt
mc mb --ignore-existing my/bkt
mc cp source/a my/bkt/
mc pipe my/bkt/piped <source/a
mc mirror --preserve source my/bkt/tree
mc mirror --overwrite source my/bkt/tree
mc diff source my/bkt/tree
mc ls my
mc ls my/bkt
mc ls -r my/bkt
mc ls my/missing # fails
mc cat my/bkt/a
mc cat my/bkt/missing # fails
mc cp my/bkt/a . && cmp a source/a
mc mv my/bkt/piped my/bkt/moved
mc find my/bkt
mc du my/bkt
mc tree my/bkt
mc stat my/bkt/a
mc stat my/bkt
mc share download my/bkt/a
mc rm my/bkt/moved
mc rm -r --force my/bkt/tree
mc rb my/bkt # fails
mc tag set my/bkt team=blue
mc tag list my/bkt
mc tag set my/bkt/a colour=red
mc cp --preserve my/bkt/a other/bkt/tagged
mc tag list my/bkt/tagged
mc tag remove my/bkt/a

# Anonymous access
mc anonymous get my/bkt
mc anonymous set download my/bkt
mc anonymous list my/bkt
mc anonymous links my/bkt
mc anonymous get-json my/bkt
mc anonymous set none my/bkt
mc anonymous set upload my/bkt/in
mc anonymous set public my/bkt/in
mc anonymous get my/bkt/in
mc anonymous set-json public.json my/bkt
mc anonymous get my/bkt

# Lifecycle rules
mc ilm rule ls my/bkt # fails
mc ilm rule add --expire-days 7 my/bkt
mc ilm rule ls my/bkt
mc ilm rule export my/bkt
mc ilm rule import my/bkt <lifecycle.json
mc ilm rule edit --id logs --expire-days 9 my/bkt
mc ilm rule rm --id logs my/bkt

# Events
mc mb my/events
mc watch my/events >log & while [ ! -s log ] && kill -0 $!; do mc cp source/a my/events >/dev/null; done; kill $! && head -1 log
mkdir copy; mc mirror --watch my/events copy >log & n=0; while [ $(ls copy | wc -l) -lt 3 ] && kill -0 $!; do mc cp source/a my/events/$((n++)) >/dev/null; done; kill $!
mc event add my/events arn:minio:sqs::PRIMARY:webhook
mc event add my/events arn:minio:sqs::PRIMARY:webhook # fails
mc event ls my/events
mc event rm my/events arn:minio:sqs::PRIMARY:webhook
mc rb --force my/events

# Versions and object lock
mc version info my/bkt
mc version enable my/bkt
mc cp source/a my/bkt/d/f
mc rm my/bkt/d/f
mc ls --versions my/bkt/d/f
mc undo my/bkt/d/f
mc rm --force --purge my/bkt/d
mc ls -r --versions my/bkt
mc mb --with-lock my/locked
mc cp source/a my/locked/f
mc retention info my/locked/f
mc retention set governance 30d my/locked/f
mc retention info my/locked/f
mc retention clear my/locked/f
mc retention set --default governance 30d my/locked
mc retention info --default my/locked
mc legalhold info my/locked/f
mc legalhold set my/locked/f
mc legalhold info my/locked/f
mc legalhold clear my/locked/f
mc replicate add my/bkt --remote-bucket my/locked
