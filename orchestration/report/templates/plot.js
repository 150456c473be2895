// Line charts as SVG, for the reports and the cluster's page.

const $ = selector => document.querySelector(selector);
const number = value => value === null || value === undefined ? '–' : value.toLocaleString(
  'en', Math.abs(value) < 100 ? { maximumSignificantDigits: 3 } : { maximumFractionDigits: 0 });

function filled(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children);
  return element;
}
const html = (tag, attributes = {}, ...children) =>
  filled(document.createElement(tag), attributes, children);
const svg = (tag, attributes = {}, ...children) =>
  filled(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, children);
const button = (text, onclick, attributes = {}) =>
  Object.assign(html('button', attributes, text), { onclick });
const group = (name, ...children) =>
  html('div', { role: 'group', 'aria-label': name }, ...children);

// Round numbers from low to high, about `count` of them: 0, 20, 40, 60 for 0 to 73.
function ticks(low, high, count, leastStep = 0) {
  const rough = Math.max((high - low) / count, leastStep);
  const power = 10 ** Math.floor(Math.log10(rough));
  const step = power * [1, 2, 5, 10].find(factor => factor * power >= rough);
  const first = Math.ceil(low / step);
  return Array.from({ length: Math.floor(high / step) - first + 1 }, (_, i) => (first + i) * step);
}

// The upright axis: its ticks, and the height of a value from 0 to 1.
function scale(values, isLog) {
  const positive = values.filter(value => value > 0);
  if (!positive.length) positive.push(1);
  const most = Math.max(...positive);
  if (!isLog) return { ticks: ticks(0, most * 1.1, 5), share: value => value / most / 1.1 };
  const low = Math.floor(Math.log10(Math.min(...positive)));
  const high = Math.max(Math.log10(most * 1.5), low + 1);
  const factors = high - low > 2 ? [1] : [1, 2, 5];
  return {
    ticks: ticks(low, high, 6, 1).flatMap(power => factors.map(factor => factor * 10 ** power))
      .filter(tick => tick <= 10 ** high),
    share: value => Math.max(0, (Math.log10(value) - low) / (high - low)),
  };
}

// Puts a chart into `host`. Its `draw` takes lines (name, colour, isDashed, points as [x, y]; a y
// of null is a gap), marks as [x, text], shades as [from, to], and the range of x if it is fixed.
// Pointer and arrow keys choose the x whose values the legend shows, in all charts of `peers`.
function plot(host, { heading, x_label: xLabel }, peers = []) {
  const [height, left, right, top, bottom] = [250, 46, 14, 24, 38];
  const picture = svg('svg', { role: 'img', 'aria-label': heading, tabindex: 0 });
  const legend = html('p', { class: 'legend' });
  const cursor = svg('line', { y1: top, y2: height - bottom, stroke: 'var(--ink)' });
  const text = (x, y, anchor, words) => svg('text', { x, y, 'text-anchor': anchor }, words);
  let shown = { lines: [] }, xs = [], toX, at = null;

  function draw(chart = shown) {
    const { lines, marks = [], shades = [], range, isLog, unit = '' } = shown = chart;
    const width = host.clientWidth || 600, floor = height - bottom;
    const points = lines.flatMap(line => line.points);
    xs = [...new Set(points.map(([x]) => x))].sort((a, b) => a - b);
    const [from, to] = range ?? (xs.length > 1 ? [xs[0], xs.at(-1)] : [0, (xs[0] ?? 0) + 1]);
    const axis = scale(points.map(([, y]) => y), isLog);
    const toY = y => floor - axis.share(y) * (floor - top);
    toX = x => left + Math.min(1, Math.max(0, (x - from) / (to - from))) * (width - left - right);
    picture.setAttribute('viewBox', `0 0 ${width} ${height}`);
    picture.replaceChildren(
      text(0, 12, 'start', unit), text(width / 2, height - 4, 'middle', xLabel));
    for (const [begin, end] of shades) picture.append(svg('rect', {
      x: toX(begin), width: toX(end) - toX(begin), y: top, height: floor - top,
      fill: 'var(--soft)', opacity: 0.16, 'shape-rendering': 'crispEdges' }));
    for (const y of axis.ticks) picture.append(
      svg('line', { x1: left, x2: width - right, y1: toY(y), y2: toY(y), stroke: 'var(--line)' }),
      text(left - 6, toY(y) + 4, 'end', number(y)));
    for (const x of ticks(from, to, width / 55, 1))
      picture.append(text(toX(x), floor + 17, 'middle', number(x)));
    for (const { name, colour, isDashed, points } of lines) {
      const has = index => (points[index]?.[1] ?? null) !== null;
      let d = '';
      for (const [index, [x, y]] of points.entries()) {
        if (y === null) continue;
        d += `${has(index - 1) ? 'L' : 'M'}${toX(x).toFixed(1)} ${toY(y).toFixed(1)}`;
        if (xLabel === 'k' || !(has(index - 1) || has(index + 1)))
          picture.append(svg('circle', { cx: toX(x), cy: toY(y), r: 3, fill: colour }));
      }
      picture.append(svg('path', {
        d, stroke: colour, 'stroke-dasharray': isDashed ? '3 6' : 'none', 'data-name': name }));
    }
    drawMarks(marks.filter(([x]) => x >= from), width);
    picture.append(cursor);
    point(at);
  }

  // Each text takes the first of four rows that has room; the newest choose first.
  function drawMarks(marks, width) {
    const freeUntil = Array(4).fill(width);
    for (const [x, words] of [...marks].reverse()) {
      const length = 7 * words.length, begin = Math.min(toX(x) + 3, width - length);
      const row = freeUntil.findIndex(until => begin + length <= until);
      picture.prepend(svg('line', { x1: toX(x), x2: toX(x), y1: top - 8, y2: height - bottom,
        stroke: 'var(--soft)', 'stroke-dasharray': '2 3' }));
      if (row < 0) continue;
      freeUntil[row] = begin - 6;
      picture.append(text(begin, 12 + 14 * row, 'start', words));
    }
  }

  function point(x) {
    at = xs.includes(x) ? x : null;
    const told = at ?? (shown.range ? xs.at(-1) : null) ?? null;  // a live chart tells its newest
    const visibility = at === null ? 'hidden' : 'visible';
    filled(cursor, { x1: toX(at), x2: toX(at), visibility }, []);
    legend.replaceChildren(...shown.lines.map(({ name, colour, isDashed, points }) => html(
      'span', { style: `color: ${colour}` }, `${isDashed ? '┅' : '━'} ${name}`,
      told === null ? '' : `: ${number(points.findLast(([each]) => each === told)?.[1])}`)),
      at === null ? '' : html('span', {}, `${xLabel}: ${number(at)}`));
  }

  const pointAll = x => peers.forEach(peer => peer(x));
  picture.onpointermove = picture.onpointerdown = ({ clientX }) => {
    const distance = x => Math.abs(toX(x) - clientX + picture.getBoundingClientRect().left);
    pointAll(xs.reduce((best, x) => distance(x) < distance(best) ? x : best, xs[0]));
  };
  picture.onmouseleave = picture.onblur = () => pointAll(null);
  picture.onkeydown = ({ key }) => {
    if (key === 'ArrowRight') pointAll(xs[xs.indexOf(at) + 1]);
    if (key === 'ArrowLeft') pointAll(at === null ? xs.at(-1) : xs[xs.indexOf(at) - 1]);
  };
  peers.push(point);
  host.append(html('div', { class: 'plot' }, picture, legend));
  new ResizeObserver(() => requestAnimationFrame(() => draw())).observe(picture);
  return draw;
}

// A chart of a `Curves` (document.py), with switches for its view, its lines and its axis.
function explore(host, curves) {
  const hasValues = view => Object.values(curves.views[view]).flat().some(([, y]) => y !== null);
  const views = Object.keys(curves.views).filter(hasValues);
  const names = Object.keys(curves.views[views[0]]), on = new Set([views[0], ...names]);
  const toggle = (name, rivals = []) => button(name, () => {
    for (const rival of rivals) on.delete(rival);
    if (!on.delete(name)) on.add(name);
    update();
  });
  host.replaceChildren(html('div', { class: 'controls' },
    group('Figure', ...views.map(view => toggle(view, views))),
    group('Lines', ...names.map(name => toggle(name))), toggle('log scale')));
  const draw = plot(host, curves);

  function update() {
    for (const each of host.querySelectorAll('button'))
      each.setAttribute('aria-pressed', on.has(each.textContent));
    const view = views.find(name => on.has(name));
    const lines = names.map((name, index) => ({ name,
      points: curves.views[view][name], colour: `var(--c${index % 6})`, isDashed: index > 5 }));
    draw({ lines: lines.filter(line => on.has(line.name)), shades: curves.shades,
      isLog: on.has('log scale'), unit: `${view}, ${curves.unit}` });
  }
  update();
}
