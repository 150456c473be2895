// Line charts as SVG, for the reports and the live page.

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

// Puts a chart into `host`, and returns its `draw`, which takes:
//   lines   name, colour, isDashed, and points as [x, y], where a y of null is a gap. A line with
//           isLegendOnly has another unit than the axis, and is not drawn.
//   marks   [x, text, rank]; higher ranks get their label first, and LOSS_RANK is red.
//           `hasLabel` says which ranks get one at all.
//   shades  [from, to], in gray; `losses` likewise, hatched in red.
//   range   of x, if it is fixed; `format` prints a y in the legend.
// The pointer and the arrow keys choose the x that the legend shows, in all charts of `peers`.
const LOSS_RANK = 4;
function plot(host, { heading, x_label: xLabel, labelRows = 0 }, peers = []) {
  // Labels of marks have rows of their own above the curves.
  const [left, right, top, bottom] = [52, 14, 24 + 14 * labelRows, 38];
  const height = top + (labelRows ? 190 : 226);
  const picture = svg('svg', { role: 'img', 'aria-label': heading, tabindex: 0 });
  const legend = html('p', { class: 'legend' });
  const cursor = svg('line', { y1: top, y2: height - bottom, stroke: 'var(--ink)' });
  const text = (x, y, anchor, words) => svg('text', { x, y, 'text-anchor': anchor }, words);
  let shown = { lines: [] }, xs = [], toX, at = null;

  function draw(chart = shown) {
    const { lines, marks = [], shades = [], losses = [], range, isLog, unit = '' } = shown = chart;
    const width = host.clientWidth || 600, floor = height - bottom;
    const drawn = lines.filter(line => !line.isLegendOnly);
    const points = drawn.flatMap(line => line.points);
    xs = [...new Set(points.map(([x]) => x))];
    // A mark can be pointed at even where there is no data.
    for (const [at] of marks) if (!xs.some(x => Math.abs(x - at) <= 1)) xs.push(at);
    xs.sort((a, b) => a - b);
    const [from, to] = range ?? (xs.length > 1 ? [xs[0], xs.at(-1)] : [0, (xs[0] ?? 0) + 1]);
    const axis = scale(points.map(([, y]) => y), isLog);
    const toY = y => floor - axis.share(y) * (floor - top);
    toX = x => left + Math.min(1, Math.max(0, (x - from) / (to - from))) * (width - left - right);
    picture.setAttribute('viewBox', `0 0 ${width} ${height}`);
    picture.replaceChildren(
      text(0, top - 12, 'start', unit), text(width / 2, height - 4, 'middle', xLabel));
    for (const [begin, end] of shades) picture.append(svg('rect', {
      x: toX(begin), width: toX(end) - toX(begin), y: top, height: floor - top,
      fill: 'var(--soft)', opacity: 0.16, 'shape-rendering': 'crispEdges' }));
    for (const [begin, end] of losses.filter(([, end]) => end >= from)) hatch(begin, end);
    for (const y of axis.ticks) picture.append(
      svg('line', { x1: left, x2: width - right, y1: toY(y), y2: toY(y), stroke: 'var(--line)' }),
      text(left - 6, toY(y) + 4, 'end', number(y)));
    for (const x of ticks(from, to, width / 55, 1))
      picture.append(text(toX(x), floor + 17, 'middle', number(x)));
    for (const { name, colour, isDashed, points } of drawn) {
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

  function hatch(begin, end) {
    const id = `hatch${peers.indexOf(point)}`;
    picture.append(
      svg('pattern', { id, width: 6, height: 6, patternUnits: 'userSpaceOnUse',
        patternTransform: 'rotate(45)' }, svg('rect', { width: 2, height: 6, fill: 'var(--bad)' })),
      svg('rect', { class: 'loss', x: toX(begin), width: Math.max(toX(end) - toX(begin), 3),
        y: top, height: height - bottom - top, fill: `url(#${id})`, opacity: 0.45 }));
  }

  // Each label takes the lowest row with room. Among marks of one rank, the newest chooses first.
  function drawMarks(marks, width) {
    const rows = Array.from({ length: labelRows }, () => []);
    const { hasLabel = () => true } = shown;
    for (const [x, words, rank] of [...marks].reverse().sort((a, b) => b[2] - a[2])) {
      const isLoss = rank === LOSS_RANK, colour = isLoss ? 'var(--bad)' : 'var(--soft)';
      const label = text(0, 0, 'start', words);
      if (isLoss) filled(label, { class: 'loss', style: `fill: ${colour}; font-weight: 600` }, []);
      picture.append(label);
      const length = label.getComputedTextLength();
      const isFree = (row, begin) => begin >= 0 && begin + length <= width &&
        row.every(([from, to]) => begin + length + 8 <= from || to + 8 <= begin);
      // A label describes what follows its line, so it stands before the line only if it must.
      const places = [Math.min(toX(x) + 3, width - length), toX(x) - 3 - length];
      const begin = places.find(begin => rows.some(row => isFree(row, begin)));
      const row = hasLabel(rank) ? rows.findIndex(row => isFree(row, begin)) : -1;
      const y = top - 26 - 14 * row;
      picture.prepend(svg('line', { x1: toX(x), x2: toX(x), y1: row < 0 ? top : y - 9,
        y2: height - bottom, stroke: colour, 'stroke-dasharray': isLoss ? 'none' : '2 3' }));
      if (row < 0) {
        label.remove();
        continue;
      }
      rows[row].push([begin, begin + length]);
      filled(label, { x: begin, y }, []);
    }
  }

  function point(x) {
    at = xs.includes(x) ? x : null;
    const { lines, marks = [], format = number } = shown;
    // A live chart shows its newest values while nothing is pointed at.
    const told = at ?? (shown.range ? lines[0].points.at(-1)?.[0] : null) ?? null;
    const visibility = at === null ? 'hidden' : 'visible';
    filled(cursor, { x1: toX(at), x2: toX(at), visibility }, []);
    const symbol = line => line.isLegendOnly ? '' : line.isDashed ? '┅ ' : '━ ';
    const valueOf = line => format(line.points.findLast(([each]) => each === told)?.[1]);
    const near = marks.filter(([each]) => at !== null && Math.abs(each - at) <= 1);
    legend.replaceChildren(
      ...lines.map(line => html('span', { style: `color: ${line.colour}` },
        symbol(line), line.name, told === null ? '' : `: ${valueOf(line)}`)),
      at === null ? '' : html('span', {}, `${xLabel}: ${number(at)}`),
      ...near.map(([, words]) => html('b', {}, words)));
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
