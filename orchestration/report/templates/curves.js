// Draws a `Curves` block (document.py), with buttons to choose its metric, its lines and its scale.
function drawCurves(host, curves) {
  const { colours = {}, dashed = [] } = curves;
  const hasValues = view => Object.values(curves.views[view]).flat().some(([, y]) => y !== null);
  const views = Object.keys(curves.views).filter(hasValues);
  const names = Object.keys(curves.views[views[0]]), hidden = new Set();
  let view = views[0], isLog = false;
  const switches = [];

  function toggle(text, isPressed, press) {
    const element = button(text, () => { press(); update(); });
    switches.push([element, isPressed]);
    return element;
  }

  function update() {
    for (const [element, isPressed] of switches) element.setAttribute('aria-pressed', isPressed());
    const lines = names.map((name, index) => ({
      name,
      points: curves.views[view][name] ?? [],
      colour: colours[name] ?? `var(--c${index % 6})`,
      isDashed: name in colours ? dashed.includes(name) : index > 5,
    }));
    draw({ lines: lines.filter(line => !hidden.has(line.name)), shades: curves.shades, isLog,
      unit: `${view} (${curves.unit})` });
  }

  host.replaceChildren(html('div', { class: 'controls' },
    group('Metric', ...views.map(name => toggle(name, () => name === view, () => view = name))),
    group('Lines', ...names.map(name => toggle(
      name, () => !hidden.has(name), () => hidden.delete(name) || hidden.add(name)))),
    toggle('log scale', () => isLog, () => isLog = !isLog)));
  const draw = plot(host, curves);
  update();
}
