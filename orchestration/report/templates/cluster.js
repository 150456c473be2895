// Draws the state that `quorumeter web` writes (experiments/web/page.py), and sends it the clicks.

const POLL_MS = 400;
const SETTINGS = { k: 'Write quorum k', delays: 'Link delays', load: 'Writes/s' };
const ACTIONS = { freeze: 'Freeze', thaw: 'Thaw', kill: 'Kill', start: 'Start', isolate: 'Cut off',
  reconnect: 'Reconnect', lead: 'Lead', force: 'Lead by force', replace: 'Replace',
  override: 'Replace by force' };
const blank = document.documentElement.cloneNode(true), peers = [];
const [drawTimes, drawOutcomes] = [$('#times'), $('#outcomes')].map(
  host => plot(host, { heading: host.textContent, x_label: 'seconds' }, peers));
let state = JSON.parse($('#saved').textContent), mayAct = false;

// Changes only what differs, so that focus, a selection and a click under way survive.
function patch(parent, ...children) {
  for (const [index, child] of children.entries()) {
    const fresh = typeof child === 'string' ? new Text(child) : child;
    const old = parent.childNodes[index];
    if (!old) parent.append(fresh);
    else if (old.isEqualNode(fresh)) continue;
    else if (old instanceof Text || old.nodeName !== fresh.nodeName) old.replaceWith(fresh);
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

function control(text, action, value, attributes) {
  const isUnderWay = state.doing?.action === action && state.doing.value === value;
  return html('button', { name: action, value, ...attributes }, isUnderWay ? `${text}…` : text);
}

function setting([action, name]) {
  const chosen = state.chosen[action], choices = mayAct && state.choices[action] || [];
  return group(name, html('span', { class: 'soft' }, `${name}:`),
    ...choices.map(value =>
      control(inWords(action, value), action, value, { 'aria-pressed': value === chosen })),
    choices.includes(chosen) ? '' : html('b', {}, inWords(action, chosen)));
}

function card({ name, state: health, leads, zone, lag, share, actions }, index) {
  const role = health !== 'up' ? health : leads ? 'leads' : state.hasLeader ? 'follows' : 'up';
  const facts = [zone && `, zone ${zone}`, lag !== null && `\n${number(lag)} behind`,
    share !== null && `\nin ${Math.round(100 * share)}% of quorums`];
  return html('article', { class: health === 'up' ? '' : 'down', 'aria-label': name },
    html('b', {}, `${state.titles[index]}${leads ? ' ★' : ''}`),
    html('p', { class: 'soft' }, html('span', { class: health === 'up' ? 'good' : 'bad' }, role),
      facts.filter(Boolean).join('')),
    mayAct && actions.length ?
      group(name, ...actions.map(action => control(ACTIONS[action], action, name))) : '');
}

function cost([ms, zone], k) {
  const most = Math.max(...state.costs.map(([each]) => each)) || 1;
  const told = ms === null ? '–' : `${number(ms)} ms${zone && `, zone ${zone}`}`;
  return html('div', { class: state.chosen.k === String(k) ? 'good' : '' }, `k=${k}`,
    html('i', { style: `width: ${100 * ms / most}%` }),
    k > state.answering ? html('span', { class: 'bad' }, 'too few answer') : told);
}

function drawCharts({ range, marks, seconds: all }) {
  const seconds = all.filter(([at]) => at >= range[0]);
  const follows = index => seconds[index][0] - seconds[index - 1]?.[0] < 2;
  // A second is: time, p50, p99, theory, acknowledged, unknown, refused, waiting.
  const line = (name, column, colour, isDashed) => ({ name, colour: `var(--${colour})`, isDashed,
    points: seconds.flatMap((row, index) =>
      [...follows(index) ? [] : [[row[0], null]], [row[0], row[column]]]) });
  const shades = seconds.flatMap((row, index) => !row[4] && row.slice(5).some(Boolean) ?
    [[follows(index) ? seconds[index - 1][0] : row[0] - 1, row[0]]] : []);
  drawTimes({ range, marks, shades, unit: 'ms', isLog: true,
    lines: [line('p50', 1, 'c0'), line('p99', 2, 'c1'), line('theory', 3, 'ink', true)] });
  drawOutcomes({ range, marks, shades, unit: 'per s', lines: [line('acknowledged', 4, 'c2'),
    line('unknown', 5, 'c4'), line('refused', 6, 'bad'), line('waiting', 7, 'soft', true)] });
}

function show(mode) {
  state.hasLeader = state.cards.some(each => each.leads);
  for (const each of document.querySelectorAll('.acting')) each.hidden = !mayAct;
  patch($('#mode'), mode);
  patch($('h1'), state.sentence);
  patch($('#hint'), state.hint);
  patch($('#failover'), state.failover);
  patch($('#problem'), mayAct ? state.problem : '');
  patch($('#settings'), ...Object.entries(SETTINGS).map(setting));
  patch($('#cards'), ...state.cards.map(card));
  patch($('#costs'), ...state.costs.map(cost));
  $('#costs').parentNode.hidden = !state.costs.length;
  patch($('tbody'), ...state.tried.map(([k, delays, load, faults, ...figures]) => html('tr', {},
    html('td', {},
      [`k=${k}`, delays && `delays ${inWords('delays', delays)}`, load, faults].filter(Boolean)
        .join(', ')),
    ...figures.map(figure => html('td', { class: 'number' }, number(figure))))));
  patch($('pre'), state.command);
  drawCharts(state);
}

const send = (action, value) =>
  fetch('click', { method: 'POST', body: JSON.stringify({ action, value }) });

async function follow() {
  try {
    const answer = await fetch('state'), isFirst = !state;
    state = await answer.json();
    mayAct = answer.headers.get('May-Act') === '1';
    if (isFirst && mayAct) send('opened');
    show(mayAct ? '' : 'you are watching');
  } catch {
    patch($('#problem'), 'quorumeter web does not answer. This is the last state that it sent.');
  }
  setTimeout(follow, POLL_MS);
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
if (state) show(`saved ${state.savedAt}`);
else follow();
