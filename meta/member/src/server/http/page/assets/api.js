// Calls to the members: the operators' service of admin.proto, as JSON.

/** The error of a call that was refused or got no reply. */
export class Refused extends Error {
  /** @param {{ error: string, code?: string, refusal?: string, problem?: any }} reply */
  constructor({ error, code, refusal, problem }, status) {
    super(error);
    this.code = code;
    this.refusal = refusal;
    this.problem = problem;
    this.status = status;
  }
}

/**
 * How long a change is retried while no member accepts it, and how long it waits for the proxies.
 */
const PATIENCE_MS = 10_000;
const WAIT_MS = 5000;

const OPERATOR = 'codis-operator';

/** The user's name for the history. */
export const operator = () => localStorage.getItem(OPERATOR) ?? '';
export const setOperator = (name) => localStorage.setItem(OPERATOR, name.trim());

const client = crypto.getRandomValues(new Uint32Array(1))[0] + 1;
let requests = 0;

async function send(path, method, body) {
  const headers = { 'Content-Type': 'application/json' };
  let answer;
  try {
    answer = await fetch(path, { method, headers, body: JSON.stringify(body) });
  } catch {
    throw new Refused({ error: 'the member does not answer', code: 'LOST' }, 0);
  }
  if (answer.ok) return answer;
  const refused = await answer.json().catch(() =>
      ({ error: `${answer.status} ${answer.statusText}` }));
  throw new Refused(refused, answer.status);
}

/** Makes a call that changes nothing. */
export const askMember = async (method, body = {}) =>
  (await send(`api/admin/${method}`, 'POST', body)).json();

/** Makes a change. Its request id makes sure that it runs only once, even if it is sent again. */
export async function change(method, body = {}) {
  requests += 1;
  const call = { id: { client, request: requests }, wait_ms: WAIT_MS, operator: operator() };
  for (const until = Date.now() + PATIENCE_MS; ;) {
    try {
      return await askMember(method, { ...body, call: { ...call, ...body.call } });
    } catch (error) {
      const maybeLater = error.status === 0 || error.status === 503;
      if (!maybeLater || Date.now() > until) throw error;
      await new Promise((resolve) => setTimeout(resolve, 300));
    }
  }
}

/** Makes one of the changes in command.proto that have no call of their own. */
export const make = (kind, fields) => change('Change', { command: { [kind]: fields } });

/** Makes a call with a streamed reply, and passes each message to `take`. */
export async function listen(method, body, take) {
  const answer = await send(`api/admin/${method}`, 'POST', body);
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let text = ''; ;) {
    const { done, value } = await reader.read();
    if (done) return;
    const lines = (text + value).split('\n');
    text = lines.pop();
    for (const line of lines) {
      const message = JSON.parse(line);
      if (message.error) throw new Refused(message, answer.status);
      take(message);
    }
  }
}

/** Whether this login can change nothing; undefined until the member has said so. */
export let isReadOnly;

/** Asks what this login may do. */
export async function loadSession() {
  ({ read_only: isReadOnly } = await (await send('api/session', 'GET')).json());
}

/** Forgets that, because the user logs in again. */
export function forgetSession() {
  isReadOnly = undefined;
}

export const logIn = (password) => send('api/session', 'POST', { password });
export const logOut = () => send('api/session', 'DELETE', {});
