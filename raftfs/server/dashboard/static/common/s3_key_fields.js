// Everything that an S3 program needs in order to use a new key.

import {getJson} from "../api/client.js";
import {copyField} from "./copy_field.js";
import {make} from "./dom.js";

const USUAL_REGION = "us-east-1";
const TIMEOUT_S = 5;

const labelledCopyField = (label, text, id) => make("div", {class: "labelled"}, label, copyField(label, text, id));

const note = (...text) => make("p", {class: "soft"}, ...text);

function addressFields({url, region}) {
  const endpoint = url ? labelledCopyField("Endpoint", url, "s3-endpoint")
    : note("Endpoint: ask your administrator for the address of the S3 gateway. It appears here once ", make("code", {}, "s3_url"),
      " is set in the nodes' configuration.");
  const fields = [endpoint, labelledCopyField("Region", region ?? USUAL_REGION, "s3-region")];
  if (!region) fields.push(note("This is the default region. The gateway accepts requests for any region."));
  return fields;
}

/** Create the fields. The endpoint and region are added when they have loaded, so that nothing delays the secret. */
export function s3KeyFields(keyId, secret) {
  const fields = make("div", {class: "rules"}, labelledCopyField("Access key ID", keyId, "key-id"), labelledCopyField("Secret access key", secret));
  getJson("v1/cluster/s3", {retryMs: 0, timeoutS: TIMEOUT_S}).then(
    address => fields.append(...addressFields(address)),
    error => fields.append(note(`Could not load the endpoint and region: ${error.message}`)));
  return fields;
}
