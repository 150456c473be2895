// Draws the state that `quorumeter web` writes (cluster/web/page.py), and sends it the clicks.

const POLL_MS = 300, PENDING_POLL_MS = 100;
// The kind of the user's locustfile; empty for the built-in writes.
const WORKLOAD = $('#settings').dataset.workload;
const SETTINGS = { k: 'Write quorum k', delays: 'Link delay',
  load: { '': 'Writes/s', locust: 'Users' }[WORKLOAD] ?? 'Requests/s' };
const ACTIONS = { freeze: 'Freeze', thaw: 'Resume', kill: 'Kill', start: 'Start',
  isolate: 'Partition', reconnect: 'Reconnect', lead: 'Promote', force: 'Force promotion',
  replace: 'Fail over', override: 'Force failover' };
const COLUMNS = WORKLOAD ? ['lost', 'p50', 'p99', 'max', 'acknowledged', 'failed', 'error'] :
  ['lost', 'p50', 'p99', 'max', 'acknowledged', 'unknown', 'refused'];
// Of `Rank` in page.py, those of the link delays and of k.
const LATENCY_RANKS = [2, 3];
const blank = document.documentElement.cloneNode(true), peers = [];
const [drawTimes, drawOutcomes] = [$('#times'), $('#outcomes')].map(
  host => plot(host, { heading: host.textContent, x_label: 'seconds', labelRows: 3 },
    peers));
let state = JSON.parse($('#saved').textContent), mayAct = false;

// Changes only what differs, so that focus, a selection and a click under way survive.
function patch(parent, ...children) {
  for (const [index, child] of children.entries()) {
    const fresh = typeof child === 'string' ? new Text(child) : child;
    const old = parent.childNodes[index];
    if (!old) parent.append(fresh);
    else if (old.isEqualNode(fresh)) continue;
    else if (old instanceof Text || old.nodeName !== fresh.nodeName ||
      old.name !== fresh.name) old.replaceWith(fresh);
    else {
      for (const { name, value } of fresh.attributes) old.setAttribute(name, value);
      patch(old, ...fresh.childNodes);
    }
  }
  while (parent.childNodes.length > children.length) parent.lastChild.remove();
}

function inWords(action, value) {
  if (action !== 'delays') return action === 'load' && value === '0' ? 'off' : value;
  if (!value || value === '0:0') return 'none';
  return `${value.replaceAll(':', '–').replaceAll(',', ', ')} ms`;
}

// The rule of `latency_decimals` in text.py.
const milliseconds = ms =>
  ms > 0 && ms < 100 ? ms.toFixed(ms < 1 ? 2 : 1) : number(ms && Math.round(ms));

// A pending click changes only the button's border, so that no other button moves.
function control(text, action, value, attributes) {
  const isPending = state.pending.some(click => click.action === action && click.value === value);
  return html('button', { name: action, value, 'aria-busy': isPending, ...attributes }, text);
}

function pendingText({ action, value }) {
  if (action in SETTINGS) return `${SETTINGS[action]}: ${inWords(action, value)}`;
  if (action === 'compare') return 'comparing the replicas';
  return `${ACTIONS[action]} (${state.cards.find(each => each.name === value)?.title})`;
}

function setting([action, name]) {
  const chosen = state.chosen[action], choices = mayAct && state.choices[action] || [];
  return group(name, html('span', { class: 'soft' }, `${name}:`),
    ...choices.map(value =>
      control(inWords(action, value), action, value, { 'aria-pressed': value === chosen })),
    choices.includes(chosen) ? '' : html('b', {}, inWords(action, chosen)));
}

function card({ name, title, state: health, leads, role, facts, actions }) {
  return html('article', { class: health === 'up' ? '' : 'down', 'aria-label': name },
    html('b', {}, `${title}${leads ? ' ★' : ''}`),
    html('p', { class: health === 'up' ? 'good' : 'bad' }, role),
    ...facts.map(fact => html('p', { class: 'soft', title: fact }, fact)),
    mayAct && state.cards.some(each => each.actions.length) ?
      group(name, ...actions.map(action => control(ACTIONS[action], action, name))) : '');
}

function wait({ ms, text, blocked }, k, bars) {
  const longest = Math.max(...bars.map(each => each.ms)) || 1;
  return html('div', { class: state.chosen.k === String(k) ? 'good' : '' }, `k=${k}`,
    html('i', { style: `width: ${100 * ms / longest}%` }),
    html('span', { class: blocked ? 'bad' : '' }, text));
}

function result(row) {
  const isRequest = !row.requests;
  const style = row.has_loss ? 'lost' : isRequest ? 'request' : WORKLOAD && 'total';
  return html('tr', { class: style }, html('td', {}, row.name),
    ...COLUMNS.map(column => html('td',
      { class: column === 'lost' && row.has_loss ? 'number bad' : 'number' },
      isRequest && column === 'lost' ? '' : row[column])));
}

function drawCharts({ range, marks, losses, seconds: all }) {
  const seconds = all.filter(([at]) => at >= range[0]);
  const follows = index => seconds[index][0] - seconds[index - 1]?.[0] < 2;
  // A second is: time, p50, p99, predicted p50, acknowledged, unknown, refused, in flight.
  const line = (name, column, colour, isDashed) => ({ name, colour: `var(--${colour})`, isDashed,
    points: seconds.flatMap((row, index) =>
      [...follows(index) ? [] : [[row[0], null]], [row[0], row[column]]]) });
  const shades = seconds.flatMap((row, index) => !row[4] && row.slice(5).some(Boolean) ?
    [[follows(index) ? seconds[index - 1][0] : row[0] - 1, row[0]]] : []);
  const predicted = seconds.some(row => row[3]) ? [line('predicted p50', 3, 'ink', true)] : [];
  // Both charts have a line for each event, but only the chart that it explains has its label.
  const explainsLatency = rank => LATENCY_RANKS.includes(rank);
  drawTimes({ range, marks, shades, losses, unit: 'ms', isLog: true, format: milliseconds,
    hasLabel: explainsLatency,
    lines: [line('p50', 1, 'c0'), line('p99', 2, 'c1'), ...predicted] });
  const [unit, ok, failed] = WORKLOAD ? ['requests/s', 'succeeded', 'failed'] :
    ['writes/s', 'acknowledged', 'unknown'];
  const hasLabel = rank => !explainsLatency(rank);
  drawOutcomes({ range, marks, shades, losses, unit, hasLabel, lines: [
    line(ok, 4, 'c2'), line(failed, 5, 'c4'),
    ...WORKLOAD === 'locust' ? [] : [line('refused', 6, 'c3')],
    { ...line('in flight', 7, 'soft'), isLegendOnly: true }] });
}

function show(mode) {
  for (const each of document.querySelectorAll('.acting')) each.hidden = !mayAct;
  $('#locust').hidden = !mayAct || window.top !== window;  // in a frame, Locust is already open
  patch($('#mode'), mode && ` · ${mode}`);
  patch($('h1'), state.headline);
  patch($('#notes'), ...Object.entries(state.notes).map(
    ([label, text]) => html('p', {}, html('b', {}, `${label}: `), text)));
  patch($('#parity'), html('span', { class: state.parity.tone }, state.parity.text));
  patch($('#failovers'), ...state.failovers.map(({ tone, text }) => html('p', { class: tone }, text)));
  const pending = state.pending.map(pendingText).join(', then ');
  patch($('#pending'), mayAct && pending ? `In progress: ${pending}` : '');
  patch($('#problem'), mayAct ? state.problem : '');
  patch($('#settings'), ...Object.entries(SETTINGS).map(setting));
  patch($('#cards'), ...state.cards.map(card));
  patch($('#waits'), ...state.waits.map(wait));
  $('#waits').parentNode.hidden = !state.waits.length;
  patch($('#catch-up'), ...state.catch_up.map(wait));
  $('#catch-up').parentNode.hidden = !state.catch_up.length;
  patch($('#shared'), state.shared && `In all rows: ${state.shared}.`);
  patch($('tbody'), ...state.rows.flatMap(row => [row, ...row.requests]).map(result));
  patch($('#least-time'), state.least_time);
  patch($('pre'), state.command);
  drawCharts(state);
}

// Locust has a switch of its own for dark mode, which the style sheets' media queries cannot see.
function followLocustsTheme() {
  const darkRules = [...document.styleSheets].flatMap(sheet => [...sheet.cssRules])
    .filter(rule => rule.media?.mediaText.includes('prefers-color-scheme: dark'));
  function apply() {
    const { theme } = localStorage;
    if (!theme) return;  // Locust follows the system too
    for (const rule of darkRules) rule.media.mediaText = theme === 'dark' ? 'screen' : 'not all';
    document.documentElement.style.colorScheme = theme;
  }
  addEventListener('storage', apply);
  apply();
}

const send = (action, value) =>
  fetch('click', { method: 'POST', body: JSON.stringify({ action, value }) });

async function follow() {
  let isWaiting = false;
  try {
    const answer = await fetch('state'), isFirst = !state;
    state = await answer.json();
    mayAct = answer.headers.get('May-Act') === '1';
    isWaiting = mayAct && state.pending.length > 0;
    if (isFirst && mayAct) send('opened');
    show(mayAct ? '' : 'read-only');
  } catch {
    patch($('#problem'), 'Cannot reach quorumeter web. The page shows the last known state.');
  }
  setTimeout(follow, isWaiting ? PENDING_POLL_MS : POLL_MS);
}

$('main').onclick = ({ target, detail }) => {
  // The second click of a double click would hit the button that has replaced the first.
  if (target.matches('button[name]') && detail < 2) send(target.name, target.value);
};
$('#copy').onclick = () => {
  getSelection().selectAllChildren($('pre'));
  document.execCommand('copy');  // unlike navigator.clipboard, it works over plain HTTP
};
$('#save').onclick = () => {
  const saved = JSON.stringify({ ...state, savedAt: new Date().toLocaleString() });
  blank.querySelector('#saved').textContent = saved.replaceAll('<', '\\u003c');
  const file = new Blob(['<!DOCTYPE html>', blank.outerHTML], { type: 'text/html' });
  html('a', { href: URL.createObjectURL(file), download: 'quorumeter-cluster.html' }).click();
};
if (window.top !== window) followLocustsTheme();
if (state) show(`saved ${state.savedAt}`);
else follow();
