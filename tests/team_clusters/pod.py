"""Write an object with the settings of a generated Secret, and read it through a presigned URL for the public name."""

import os
import ssl
import urllib.request

import boto3
from botocore.config import Config

bucket = os.environ["BUCKET_NAME"]
public = os.environ["S3_PUBLIC_URL"]
boto3.client("s3").put_object(Bucket=bucket, Key="report", Body=b"content")
signer = boto3.client("s3", endpoint_url=public, config=Config(signature_version="s3v4"))
url = signer.generate_presigned_url("get_object", Params={"Bucket": bucket, "Key": "report"})
assert url.startswith(public), url
with urllib.request.urlopen(url, context=ssl.create_default_context(cafile=os.environ["AWS_CA_BUNDLE"])) as response:
    assert response.read() == b"content"
