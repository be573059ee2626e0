// Upload `source` with MinIO's SDK for JavaScript, copy it, download the copy to `back`, and delete the originals.
const assert = require("node:assert/strict");
const fs = require("node:fs");
const minio = require("minio");

const bucket = process.env.BUCKET;
const endpoint = new URL(process.env.AWS_ENDPOINT_URL);
const client = new minio.Client({
  endPoint: endpoint.hostname,
  port: Number(endpoint.port),
  useSSL: false,
  accessKey: process.env.AWS_ACCESS_KEY_ID,
  secretKey: process.env.AWS_SECRET_ACCESS_KEY,
  partSize: 5 << 20,
});

async function copyThroughBucket() {
  const keys = fs.readdirSync("source", { recursive: true }).filter((key) => fs.statSync(`source/${key}`).isFile());
  for (const key of keys) {
    await client.fPutObject(bucket, key, `source/${key}`, { colour: "red" });
    const source = new minio.CopySourceOptions({ Bucket: bucket, Object: key });
    await client.copyObject(source, new minio.CopyDestinationOptions({ Bucket: bucket, Object: `copy/${key}` }));
  }
  for await (const { name, metadata } of client.extensions.listObjectsV2WithMetadata(bucket, "copy/", true)) {
    assert.equal(metadata["X-Amz-Meta-Colour"], "red");
    assert.equal((await client.statObject(bucket, name)).metaData.colour, "red");
    await client.fGetObject(bucket, name, name.replace("copy/", "back/"));
  }
  const listed = await client.listObjects(bucket, "", true).toArray();
  assert.deepEqual(await client.removeObjects(bucket, listed.filter(({ name }) => keys.includes(name))), []);
}

async function setTags() {
  const expected = [{ Key: "team", Value: "a" }];
  await client.setBucketTagging(bucket, { team: "a" });
  assert.deepEqual([await client.getBucketTagging(bucket)].flat(), expected);
  await client.setObjectTagging(bucket, "copy/a", { team: "a" });
  assert.deepEqual(await client.getObjectTagging(bucket, "copy/a"), expected);
}

async function presign() {
  const policy = client.newPostPolicy();
  policy.setBucket(bucket);
  policy.setKey("presigned");
  const { postURL, formData } = await client.presignedPostPolicy(policy);
  const body = new FormData();
  Object.entries(formData).forEach(([name, value]) => body.append(name, value));
  body.append("file", new Blob(["by form"]));
  assert.equal((await fetch(postURL, { method: "POST", body })).status, 204);

  const disposition = 'attachment; filename="größe.pdf"';
  const url = await client.presignedGetObject(bucket, "presigned", 600, { "response-content-disposition": disposition });
  const response = await fetch(url);
  assert.equal(await response.text(), "by form");
  assert.equal(Buffer.from(response.headers.get("Content-Disposition"), "latin1").toString(), disposition);
}

async function listenAndForceDelete() {
  const poller = client.listenBucketNotification(bucket, "inbox/", "", ["s3:ObjectCreated:*"]);
  let record;
  poller.on("notification", (received) => (record = received));
  while (record === undefined) {
    // The SDK does not report when it has connected, so the first uploads may be missed.
    await client.putObject(bucket, "inbox/letter", "hello");
  }
  poller.stop();
  assert.deepEqual([record.eventName, record.s3.object.key], ["s3:ObjectCreated:Put", "inbox/letter"]);
  await client.removeObject(bucket, "inbox/", { forceDelete: true });
}

async function main() {
  await client.makeBucket(bucket);
  await copyThroughBucket();
  await setTags();
  await presign();
  await listenAndForceDelete();
  process.exit(); // a stopped poller keeps its connection open
}

main();
