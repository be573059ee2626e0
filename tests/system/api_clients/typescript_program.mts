// Uses the types that openapi-typescript generates, with openapi-fetch.

import createClient from "openapi-fetch";
import type {components, paths} from "./raftfs.js";

declare const process: {argv: string[]};
const [baseUrl, token] = process.argv.slice(2);
const client = createClient<paths>({baseUrl, headers: {Authorization: `Bearer ${token}`}});
const path = "/typescript/a 100% ü?.txt";
const asText = {bodySerializer: (body: unknown) => body, headers: {"Content-Type": "text/plain"}};

function check(actual: unknown, expected: unknown): void {
  if (actual !== expected) throw new Error(`expected ${expected}, but got ${actual}`);
}

const written = await client.PUT("/v1/files/{path}", {params: {path: {path}, query: {parents: true}}, body: "hello", ...asText});
check(written.data?.size, 5);

// A listed path is valid in the next call.
const root = await client.GET("/v1/dirs/{path}", {params: {path: {path: "/"}}});
const directory = root.data!.entries.find((entry) => entry.name === "typescript")!;
const listing = await client.GET("/v1/dirs/{path}", {params: {path: {path: directory.path}}});
const read = await client.GET("/v1/files/{path}", {params: {path: {path: listing.data!.entries[0].path}}, parseAs: "text"});
check(read.data, "hello");

// Compare and swap.
const params = {path: {path}, header: {"If-Match": read.response.headers.get("ETag")!}};
const swapped = await client.PUT("/v1/files/{path}", {params, body: "swapped", ...asText});
const late = await client.PUT("/v1/files/{path}", {params, body: "late", ...asText});
check(late.error?.code, "precondition_failed");

const committed = await client.POST("/v1/transactions", {
  body: {
    if: [{path, revision: swapped.data!.revision}],
    do: [
      {op: "write", path: "/typescript/draft", text: "committed"},
      {op: "copy", from: path, to: "/typescript/copy"},
      {op: "remove", path},
    ],
  },
});
check(committed.data?.results.length, 3);
const renamed = await client.POST("/v1/rename", {body: {from: "/typescript/draft", to: "/typescript/final"}});
check(renamed.data?.name, "final");

const mistakes: components["schemas"]["TransactionRequest"][] = [
  // @ts-expect-error: a rename needs a target
  {do: [{op: "rename", from: path}]},
  // @ts-expect-error: the operation is not named
  {do: [{path}]},
];
for (const body of mistakes) check((await client.POST("/v1/transactions", {body})).error?.code, "invalid_request");
