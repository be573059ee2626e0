// Reads server-sent events with fetch, as the browser's own EventSource can send no token.

/** Return the messages of a body, as {id, event, data}, in lists as they arrive. */
export async function* messages(body) {
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  for (let text = ""; ;) {
    const {done, value} = await reader.read();
    if (done) return;
    const blocks = (text + value).split("\n\n");
    text = blocks.pop();
    yield blocks.map(parse);
  }
}

function parse(block) {
  const message = {};
  for (const line of block.split("\n")) {
    const [, name, value] = /^(\w*): ?(.*)$/s.exec(line) ?? [];
    if (name) message[name] = value;
  }
  return message;
}
