"""The limits on XML in requests apply in every encoding."""

import pytest

from raftfs.interfaces.s3.protocol import xml
from raftfs.interfaces.s3.protocol.errors import S3Error


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_document_type_is_rejected_but_text_that_mentions_one_is_not(encoding: str) -> None:
    def parse_key(document: str) -> str | None:
        return xml.parse(document.encode(encoding), "Object", {"Key": xml.TEXT}).child_text("Key")

    assert parse_key("<Object><Key><![CDATA[<!DOCTYPE]]></Key></Object>") == "<!DOCTYPE"
    with pytest.raises(S3Error):
        parse_key('<!DOCTYPE Object [<!ENTITY name "key">]><Object><Key>&name;</Key></Object>')
