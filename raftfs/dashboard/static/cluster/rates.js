// Computes the load of the whole cluster from the members' counters: requests and bytes per second, and the latencies.

const sum = numbers => numbers.reduce((total, number) => total + number, 0);

/** Return the milliseconds that the share `part` of the requests did not exceed; null if there were none. Slot i counts those
 *  under 2**i / 4 ms. Within a slot, the times are taken as evenly spread. */
export function quantile(times, part) {
  let left = sum(times) * part;
  if (!left) return null;
  for (const [slot, number] of times.entries()) {
    const from = slot ? 2 ** (slot - 1) / 4 : 0, to = 2 ** slot / 4;
    if (left <= number) return from + (to - from) * left / number;
    left -= number;
  }
  return 2 ** (times.length - 1) / 4;
}

export class Rates {
  #before = new Map(); // by member: {at, traffic}

  /** Return the load since the last call, from the members of a status; `now` in milliseconds. Null at the first call. */
  since(members, now) {
    const total = {reads: 0, writes: 0, bytesIn: 0, bytesOut: 0};
    const readTimes = [], writeTimes = [];
    let compared = false;
    for (const {id, traffic} of members) {
      if (!traffic) continue;
      const before = this.#before.get(id);
      this.#before.set(id, {at: now, traffic});
      // Fewer than before: the member was restarted, so there is nothing to compare with.
      if (!before || traffic.reads < before.traffic.reads || traffic.writes < before.traffic.writes) continue;
      compared = true;
      const seconds = (now - before.at) / 1000, rate = name => (traffic[name] - before.traffic[name]) / seconds;
      total.reads += rate("reads");
      total.writes += rate("writes");
      total.bytesIn += rate("bytes_in");
      total.bytesOut += rate("bytes_out");
      traffic.read_times.forEach((n, i) => { readTimes[i] = (readTimes[i] || 0) + n - before.traffic.read_times[i]; });
      traffic.write_times.forEach((n, i) => { writeTimes[i] = (writeTimes[i] || 0) + n - before.traffic.write_times[i]; });
    }
    return compared ? {...total, readTimes, writeTimes} : null;
  }
}
