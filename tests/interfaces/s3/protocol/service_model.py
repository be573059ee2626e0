"""The description of the S3 API that botocore includes."""

from __future__ import annotations

import botocore.session

MODEL = botocore.session.get_session().get_service_model("s3")
