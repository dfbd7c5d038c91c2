// What a service in JavaScript does with the AWS SDK of version 3 and its defaults: streams, parts, presigned addresses, errors.
// Called by `tests/s3_clients.rs` with ENDPOINT (plain HTTP), ACCESS_KEY and SECRET_KEY.
import assert from "node:assert/strict";
import { createHash, randomBytes } from "node:crypto";
import { createRequire } from "node:module";
import { Readable } from "node:stream";

const load = createRequire(process.env.NODE_MODULES + "/");
const { S3, GetObjectCommand, PutObjectCommand, UploadPartCommand, NoSuchKey, paginateListObjectsV2 } = load("@aws-sdk/client-s3");
const { Upload } = load("@aws-sdk/lib-storage");
const { getSignedUrl } = load("@aws-sdk/s3-request-presigner");

const { ENDPOINT, ACCESS_KEY, SECRET_KEY } = process.env;
const s3 = new S3({
  endpoint: ENDPOINT,
  region: "us-east-1",
  forcePathStyle: true,
  credentials: { accessKeyId: ACCESS_KEY, secretAccessKey: SECRET_KEY },
});
const Bucket = "by-javascript";
await s3.createBucket({ Bucket });

await s3.putObject({ Bucket, Key: "a b+ü", Body: "hello", ContentType: "text/plain", Metadata: { by: "a test" } });
const got = await s3.getObject({ Bucket, Key: "a b+ü" });
assert.equal(await got.Body.transformToString(), "hello");
assert.deepEqual([got.ContentType, got.Metadata], ["text/plain", { by: "a test" }]);

const body = randomBytes(12 << 20);
await new Upload({ client: s3, params: { Bucket, Key: "large", Body: Readable.from([body]) } }).done();
const large = await s3.getObject({ Bucket, Key: "large" });
assert.ok(body.equals(Buffer.from(await large.Body.transformToByteArray())));

const address = await getSignedUrl(s3, new GetObjectCommand({ Bucket, Key: "a b+ü" }), { expiresIn: 60 });
assert.equal(await (await fetch(address)).text(), "hello");

// The presigner moves options into the query, and adds the checksum of an empty body.
const put = async (command, body) => fetch(await getSignedUrl(s3, command, { expiresIn: 60 }), { method: "PUT", body });
const options = { Metadata: { album: "summer 2026" }, Tagging: "team=a%20b", StorageClass: "STANDARD_IA" };
assert.equal((await put(new PutObjectCommand({ Bucket, Key: "presigned", ...options }), "hello")).status, 200);
const head = await s3.headObject({ Bucket, Key: "presigned" });
assert.deepEqual([head.Metadata, head.StorageClass], [options.Metadata, options.StorageClass]);
assert.deepEqual((await s3.getObjectTagging({ Bucket, Key: "presigned" })).TagSet, [{ Key: "team", Value: "a b" }]);
const ChecksumSHA256 = createHash("sha256").update("hello").digest("base64");
const checked = new PutObjectCommand({ Bucket, Key: "presigned", ChecksumSHA256 });
assert.deepEqual([(await put(checked, "other")).status, (await put(checked, "hello")).status], [400, 200]);
const upload = { Bucket, Key: "presigned", UploadId: (await s3.createMultipartUpload({ Bucket, Key: "presigned" })).UploadId };
const part = await put(new UploadPartCommand({ ...upload, PartNumber: 1 }), "in parts");
const Parts = [{ PartNumber: 1, ETag: part.headers.get("etag") }];
const { Location } = await s3.completeMultipartUpload({ ...upload, MultipartUpload: { Parts } });
assert.equal(Location, `${ENDPOINT}/${Bucket}/presigned`);
assert.equal(await (await s3.getObject({ Bucket, Key: "presigned" })).Body.transformToString(), "in parts");
await s3.deleteObject({ Bucket, Key: "presigned" });

await assert.rejects(s3.getObject({ Bucket, Key: "none" }), NoSuchKey);

const keys = [];
for await (const page of paginateListObjectsV2({ client: s3, pageSize: 1 }, { Bucket })) {
  keys.push(...page.Contents.map((object) => object.Key));
}
assert.deepEqual(keys, ["a b+ü", "large"]);
await s3.deleteObjects({ Bucket, Delete: { Objects: keys.map((Key) => ({ Key })) } });
await s3.deleteBucket({ Bucket });
console.log("ok: AWS SDK for JavaScript");
