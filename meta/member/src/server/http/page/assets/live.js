// The data of the page: one document, which the member keeps up to date with a stream (`GET
// /api/live`).
//
// Fields that are 0, false or empty are omitted. `load` and the samples of `hour`, by seconds since
// 1970, are [requests/s, errors/s, median and 99th percentile in µs, clients, bytes, keys]. `slots`
// has runs of slots with the same state: [first, last, group], and for moving slots [..., target,
// phase], where phase is a place in `phases`, from 1. A `state` is [tone, phrase], a reason is a
// phrase, and `hits` is [percent, error]. `changes` is the index
// of the newest change in the history. With `part`, the details of groups and proxies are still on
// their way: groups have only their `order`. `problems` are those of problem.proto, and `severe`
// and `notes` have their texts. `commands` are [name,
// requests/s, errors/s, mean latency in µs], and `failovers` are [seconds since 1970, group].
// `survival` has the phrases of one line. `operations` are those of admin.proto, with the phrase as
// `name`.

/** @type {Record<string, any>} The current document. */
export let product = {};

/** The state of the stream: `opening`, `open`, `lost`, or `password` if one is required. */
export let stream = 'opening';

/** Why the member refuses the stream, if it gives a reason: `{ error, problem }`. */
export let refusal = {};

/** The stream is reopened if nothing arrives for this long. */
const SILENCE_MS = 15_000;
const PAUSE_MS = 1000;

let changed = () => {};

/** The request that `index.html` has sent, until it is used. */
let [first, ending] = [opened, opening];
let runs = false;

/** Applies a merge patch, RFC 7396. */
export function apply(target, patch) {
  for (const [name, value] of Object.entries(patch)) {
    if (value === null) delete target[name];
    else if (typeof value !== 'object' || Array.isArray(value)) target[name] = value;
    else target[name] = apply(isObject(target[name]) ? target[name] : {}, value);
  }
  return target;
}

const isObject = (value) => typeof value === 'object' && value !== null && !Array.isArray(value);

function say(how) {
  if (stream !== how) {
    stream = how;
    changed();
  }
}

/** An overview whose details are on their way, while the page shows an older document. */
let overviewed;

function take(event) {
  const [name, data] = event.split('\ndata: ');
  const document = JSON.parse(data);
  if (name === 'event: full') {
    if (document.part && product.epoch !== undefined && !product.part) {
      overviewed = document;
      return;
    }
    product = document;
  } else {
    product = apply(overviewed ?? product, document);
  }
  overviewed = undefined;
  [sortedGroups, sortedProxies] = [];
  stream = 'open';
  changed();
}

async function read() {
  if (!first) ending = new AbortController();
  const request = first ?? fetch('api/live', { signal: ending.signal });
  first = undefined;
  let timer;
  const heard = () => {
    clearTimeout(timer);
    timer = setTimeout(() => ending.abort(), SILENCE_MS);
  };
  try {
    heard();
    const answer = await request;
    if (answer.status === 401) return 'password';
    refusal = answer.ok ? {} : await answer.json().catch(() => ({}));
    if (!answer.ok) return 'lost';
    const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let text = ''; ;) {
      const { done, value } = await reader.read();
      if (done) return 'lost';
      heard();
      const events = (text + value).split('\n\n');
      text = events.pop();
      for (const event of events) {
        take(event);
        // Draw the page before the next event, which may be long.
        await new Promise((next) => setTimeout(next));
      }
    }
  } catch {
    return 'lost';
  } finally {
    clearTimeout(timer);
  }
}

/** Follows the product; `onChange` is called whenever there is something new. */
export async function follow(onChange = changed) {
  changed = onChange;
  if (runs) return;
  runs = true;
  while (!document.hidden) {
    const end = await read();
    if (document.hidden) break;
    say(end);
    if (end === 'password') break;
    await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
  }
  runs = false;
}

/** While the page is hidden, it does not use the stream. */
function rest() {
  ending.abort();
  first = undefined;
}

if (document.hidden) rest();
document.addEventListener('visibilitychange', () => {
  if (document.hidden) rest();
  else if (stream !== 'password') follow();
});

// Shortcuts for several views.

let [sortedGroups, sortedProxies] = [];

/** All groups, sorted by number: `[gid, group]`. */
export const groups = () =>
  sortedGroups ??= Object.entries(product.groups ?? {}).sort(([a], [b]) => a - b);

/** All proxies, sorted by number: `[token, proxy]`. */
export const proxies = () =>
  sortedProxies ??= Object.entries(product.proxies ?? {}).sort(([, a], [, b]) => a.id - b.id);

/** Every slot: `{ slot, group, target, phase }`. */
export function slots() {
  return (product.slots ?? []).flatMap(([first, last, group, target = 0, phase = 0]) =>
    Array.from({ length: last - first + 1 },
      (_, place) => ({ slot: first + place, group, target, phase })));
}
