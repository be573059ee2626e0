"""The description of the S3 API that botocore includes."""

import botocore.session

MODEL = botocore.session.get_session().get_service_model("s3")
