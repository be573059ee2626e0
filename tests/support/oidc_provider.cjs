// Runs npm's oidc-provider with its development login pages. The argument is the JSON from identity_providers.py.

const {generateKeyPairSync, randomUUID} = require("node:crypto");
const {readFileSync} = require("node:fs");
const http = require("node:http");
const https = require("node:https");
const {pathToFileURL} = require("node:url");

const {issuer, clientId, redirectUris, groups, host, tls} = JSON.parse(process.argv[2]);
const {privateKey} = generateKeyPairSync("rsa", {modulusLength: 2048});

const client = {
  client_id: clientId,
  application_type: tls ? "web" : "native", // a native client's loopback redirect URI may have any port (RFC 8252)
  token_endpoint_auth_method: "none",
  grant_types: ["authorization_code", "urn:ietf:params:oauth:grant-type:device_code"],
  redirect_uris: redirectUris,
};

const findAccount = (_, user) => ({
  accountId: user,
  claims: () => ({sub: user, preferred_username: user, groups: groups[user] ?? []}),
});

import(pathToFileURL(require.resolve("oidc-provider"))).then(({Provider}) => {
  const provider = new Provider(issuer, {
    clients: [client],
    findAccount,
    claims: {openid: ["sub"], profile: ["preferred_username"], groups: ["groups"]},
    features: {deviceFlow: {enabled: true}},
    cookies: {keys: [randomUUID()]},
    jwks: {keys: [privateKey.export({format: "jwk"})]},
  });
  // Its pages import a font from the internet, which tests must not contact.
  provider.use(async (context, next) => {
    await next();
    if (typeof context.body === "string") context.body = context.body.replace(/@import url\(.*?\);/g, "");
  });
  const server = tls ? https.createServer({cert: readFileSync(tls.cert), key: readFileSync(tls.key)}) : http.createServer();
  server.on("request", provider.callback());
  server.listen(Number(new URL(issuer).port), host);
});
