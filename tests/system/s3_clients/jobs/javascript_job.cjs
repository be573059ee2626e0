// Upload `source` with the AWS SDK for JavaScript, copy it, download the copy to `back`, and delete the originals.
const assert = require("node:assert/strict");
const fs = require("node:fs");
const path = require("node:path");
const { pipeline } = require("node:stream/promises");
const sdk = require("@aws-sdk/client-s3");
const { Upload } = require("@aws-sdk/lib-storage");
const { getSignedUrl } = require("@aws-sdk/s3-request-presigner");

const Bucket = process.env.BUCKET;
const client = new sdk.S3({
  endpoint: process.env.AWS_ENDPOINT_URL,
  region: "us-east-1",
  forcePathStyle: true,
  credentials: { accessKeyId: process.env.AWS_ACCESS_KEY_ID, secretAccessKey: process.env.AWS_SECRET_ACCESS_KEY },
});

async function main() {
  await client.createBucket({ Bucket });
  const keys = fs.readdirSync("source", { recursive: true }).filter((key) => fs.statSync(`source/${key}`).isFile());
  const Metadata = { colour: "red" };
  for (const Key of keys) {
    const params = { Bucket, Key, Metadata, Body: fs.createReadStream(`source/${Key}`), ChecksumAlgorithm: "CRC32" };
    await new Upload({ client, params }).done();
    await client.copyObject({ Bucket, Key: `copy/${Key}`, CopySource: `${Bucket}/${encodeURIComponent(Key)}` });
  }
  for await (const page of sdk.paginateListObjectsV2({ client, pageSize: 3 }, { Bucket, Prefix: "copy/" })) {
    for (const { Key } of page.Contents) {
      const found = await client.getObject({ Bucket, Key, ChecksumMode: "ENABLED" });
      assert.deepEqual(found.Metadata, Metadata);
      const target = Key.replace("copy/", "back/");
      fs.mkdirSync(path.dirname(target), { recursive: true });
      await pipeline(found.Body, fs.createWriteStream(target));
    }
  }
  const which = { Bucket, Key: "presigned" };
  await fetch(await getSignedUrl(client, new sdk.PutObjectCommand(which)), { method: "PUT", body: "by URL" });
  const response = await fetch(await getSignedUrl(client, new sdk.GetObjectCommand(which)));
  assert.equal(await response.text(), "by URL");
  await client.deleteObjects({ Bucket, Delete: { Objects: keys.map((Key) => ({ Key })) } });
}

main();
