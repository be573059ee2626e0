"""Points rclone, mc and boto3 at an S3 endpoint, and leaves their other settings at the defaults."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Final

import boto3
from botocore.config import Config

from bench import processes
from bench.servers import Endpoint
from bench.signing import BUCKET, REGION

_USER: Final = "application"
_USER_SECRET: Final = "application-secret"
_STATEMENT: Final = {
    "Effect": "Allow",
    "Action": ["s3:*"],
    "Resource": [f"arn:aws:s3:::{BUCKET}", f"arn:aws:s3:::{BUCKET}/*"],
}


class S3Programs:
    """``s3`` is a boto3 client. In commands, rclone's remote and mc's alias are both named ``store``."""

    def __init__(self, endpoint: Endpoint, home: Path) -> None:
        self.endpoint = endpoint
        self._home = home
        self._environment = {
            "HOME": str(home),
            "AWS_EC2_METADATA_DISABLED": "true",
            "MC_UPDATE": "off",
            "RCLONE_CONFIG_STORE_TYPE": "s3",
            "RCLONE_CONFIG_STORE_PROVIDER": "Minio",
            "RCLONE_CONFIG_STORE_ENDPOINT": endpoint.url,
            "RCLONE_CONFIG_STORE_ACCESS_KEY_ID": endpoint.access_key,
            "RCLONE_CONFIG_STORE_SECRET_ACCESS_KEY": endpoint.secret_key,
        }
        if endpoint.ca is not None:
            self._environment["SSL_CERT_FILE"] = str(endpoint.ca)
        keys = f"{endpoint.access_key}\n{endpoint.secret_key}\n"
        processes.output(["mc", "alias", "set", "store", endpoint.url, "--api", "s3v4"], self._environment, stdin=keys)
        self.s3 = boto3.client(
            "s3",
            endpoint_url=endpoint.url,
            region_name=REGION,
            aws_access_key_id=endpoint.access_key,
            aws_secret_access_key=endpoint.secret_key,
            verify=self._environment.get("SSL_CERT_FILE"),
            config=Config(proxies={}),
        )

    def run(self, *command: object) -> None:
        processes.output(command, self._environment)

    def as_new_user(self) -> S3Programs:
        """Create a user whose policy allows only the benchmark's bucket, and return that user's programs."""
        policy = self._home / "policy.json"
        policy.write_text(json.dumps({"Version": "2012-10-17", "Statement": [_STATEMENT]}))
        self.run("mc", "admin", "policy", "create", "store", BUCKET, policy)
        self.run("mc", "admin", "user", "add", "store", _USER, _USER_SECRET)
        self.run("mc", "admin", "policy", "attach", "store", BUCKET, "--user", _USER)
        home = self._home / _USER
        home.mkdir()
        return S3Programs(replace(self.endpoint, access_key=_USER, secret_key=_USER_SECRET), home)
