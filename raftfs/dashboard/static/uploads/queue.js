// Chooses the files to send next: small ones many together, the others alone. Neither kind waits for the other.

import {sendTogether, SMALL_BYTES_MAX, takeTogether} from "./batches.js";
import {send} from "./tus.js";
import {ANYTHING, NOTHING} from "./upload.js";

const ALONE_AT_ONCE = 3; // a browser has six connections to a host
const TOGETHER_AT_ONCE = 2;

/** Return a function that adds an upload to a list. `take` removes the next ones from it, for `work`, which runs several times
 *  at once. */
function lane(atOnce, take, work) {
  const waiting = [];
  let running = 0;
  function start() {
    while (running < atOnce && waiting.length) {
      running += 1;
      work(take(waiting)).finally(() => { running -= 1; start(); });
    }
  }
  return upload => { waiting.push(upload); queueMicrotask(start); };
}

const conditionFor = replaces => replaces === ANYTHING ? {}
  : replaces === NOTHING ? {"If-None-Match": "*"} : {"If-Match": `"r${replaces}"`};

async function sendAlone(upload) {
  if (upload.state !== "waiting") return;
  upload.become("sending");
  upload.before = null;
  try {
    if (upload.replaces === null) await upload.look();
    if (upload.state !== "sending") return;
    await send(upload.file, upload.path, {condition: conditionFor(upload.replaces), signal: upload.signal, progress(sent, problem) {
      upload.before ??= sent;
      upload.sent = sent;
      upload.problem = problem;
    }});
    upload.become("done");
  } catch (error) {
    if (!upload.signal.aborted) upload.become("failed", error.message);
  }
}

let stop = new AbortController();

async function sendSmall(uploads) {
  const wanted = uploads.filter(upload => upload.state === "waiting");
  for (const upload of wanted) upload.become("sending");
  await sendTogether(wanted, stop.signal);
}

const alone = lane(ALONE_AT_ONCE, waiting => waiting.shift(), sendAlone);
const together = lane(TOGETHER_AT_ONCE, takeTogether, sendSmall);

/** Send a waiting upload when its turn comes. */
export const enqueue = upload => (upload.file.size > SMALL_BYTES_MAX ? alone : together)(upload);

/** Cancel the request that sends small files together; cancel each of its uploads first. */
export function stopTogether() {
  stop.abort();
  stop = new AbortController();
}
