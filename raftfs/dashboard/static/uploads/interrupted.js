// Uploads that a page has left unfinished, because it was closed or its machine went down. Their bytes are kept for a day. A
// page cannot open a file by itself, so the user has to choose the file again; then the upload continues.

import {itemName} from "../api/client.js";
import {begunUploads, dropUpload, durable, isSending} from "./tus.js";
import {Upload} from "./upload.js";

const ANSWER_MS = 300; // for other tabs

const tabs = new BroadcastChannel(itemName("raftfs-uploads"));
tabs.addEventListener("message", ({data}) => {
  for (const address of data.asked ?? []) if (isSending(address)) tabs.postMessage({sending: address});
});

/** Return those of these uploads that other tabs are sending. A request to the server about them would disturb them. */
function sentElsewhere(addresses) {
  const found = new Set(), listen = ({data}) => found.add(data.sending);
  tabs.addEventListener("message", listen);
  tabs.postMessage({asked: addresses});
  return new Promise(resolve => setTimeout(() => { tabs.removeEventListener("message", listen); resolve(found); }, ANSWER_MS));
}

/** Find the uploads that can continue; `changed` is called for each, now and later. */
export async function offerInterrupted(changed) {
  const begun = begunUploads(), elsewhere = await sentElsewhere(begun.map(one => one.address));
  for (const one of begun) {
    if (elsewhere.has(one.address) || isSending(one.address)) continue;
    const sent = await durable(one.address).catch(() => null);
    if (sent === null || sent === one.file.size) continue; // expired, complete, or of another user
    const upload = new Upload(one.file, one.path, changed);
    upload.signal.addEventListener("abort", () => dropUpload(one));
    upload.interrupt(sent);
  }
}
