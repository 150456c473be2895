// Makes Locust's page show the present load. By itself, it shows what this browser sent last, and
// stops asking once it has seen a load stop. `Fields` in web_form.py describes the data.
{
  const FOLLOW_MS = 1000, TIMEOUT_MS = 10_000;
  const camelCase = name => name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
  const locustsFetch = window.fetch.bind(window);
  const currentForm = () => document.querySelector('form:has([name=userCount])');
  const isEdit = form => !form.elements.host;
  const typedIn = new WeakSet();
  let store, fittedForm, isShared = false;
  // The requests for the load are numbered. Responses up to `outdated` must not be shown.
  let asked = 0, outdated = 0;
  addEventListener('input', ({ target }) => typedIn.add(target), { capture: true });

  // Locust's statistics name a state too, but it can predate a start, and would close Edit.
  function withoutStateOfStatistics(action) {
    if (!isShared || action.type !== 'swarm/setSwarm') return action;
    const { state, ...others } = action.payload;
    return 'workerCount' in others ? { ...action, payload: others } : action;
  }

  // Redux offers its store to developer tools through this function.
  window.__REDUX_DEVTOOLS_EXTENSION_COMPOSE__ = () => (...enhancers) => createStore => {
    const create = enhancers.reduceRight((inner, enhance) => enhance(inner), createStore);
    return (reduce, ...more) =>
      store = create((state, action) => reduce(state, withoutStateOfStatistics(action)), ...more);
  };

  function setSwarm(values) {
    const { swarm } = store.getState();
    if (Object.entries(values).every(([name, value]) => swarm[name] === value)) return;
    store.dispatch({ type: 'swarm/setSwarm', payload: values });
    store.dispatch({ type: 'api/invalidateTags', payload: ['stats'] });
  }

  // React ignores a plain assignment to a field that it controls.
  function setValue(input, value) {
    Object.getOwnPropertyDescriptor(HTMLInputElement.prototype, 'value').set.call(input, value);
    input.dispatchEvent(new Event('input', { bubbles: true }));
  }

  // An open form must not undo a click on the live page, but what was typed stays.
  function showValues(form, load) {
    // k stays empty, so that the form sends only one that was typed.
    for (const [name, value] of Object.entries({ ...load.values, [load.quorum_field]: '' })) {
      const input = form.elements[camelCase(name)];
      // The input of a drop-down list is hidden, and is not what the user sees.
      if (input && !input.ariaHidden && !typedIn.has(input)) input.value = value;
    }
  }

  async function follow() {
    const number = ++asked;
    const signal = AbortSignal.timeout(TIMEOUT_MS);
    const load = await (await locustsFetch('running-load', { signal })).json();
    isShared = Boolean(load.shared);
    if (number <= outdated) return load;
    outdated = number;
    const form = currentForm(), formerHost = store.getState().swarm.host;
    if (load.shared) setSwarm(load.shared);
    const host = form?.elements.host, presentHost = store.getState().swarm.host;
    if (host?.value === formerHost && presentHost !== formerHost) setValue(host, presentHost);
    if (form && load.shared) showValues(form, load);
    const quorum = form?.elements[camelCase(load.quorum_field)];
    const showsK = form && load.k !== null && (load.shared || isEdit(form));
    if (quorum && showsK) quorum.placeholder = `now ${load.k}`;
    return load;
  }

  async function keepFollowing() {
    const load = await follow().catch(() => null);  // the live page reports a lost connection
    if (!load || load.shared) setTimeout(keepFollowing, FOLLOW_MS);
  }

  async function fitToLoad(form) {
    const load = await follow();
    const inputOf = name => form.elements[camelCase(name)];
    // Removed and not hidden, because Locust would still send them.
    const remove = name => inputOf(name)?.closest('.MuiFormControl-root').remove();
    if (load.shared || isEdit(form)) {
      showValues(form, load);
      if (load.k === null) remove(load.quorum_field);
    }
    if (isEdit(form)) {
      load.fixed.forEach(remove);
      form.classList.toggle('without-users', !load.has_users);
    } else form.elements.host.readOnly = load.is_host_fixed;
  }

  function showRefusal(form, text) {
    const refusal = form.querySelector('.refusal') ?? Object.assign(document.createElement('p'),
      { className: 'refusal MuiAlert-root', role: 'alert' });
    refusal.textContent = text;
    form.querySelector('[type=submit]').before(refusal);
    form.addEventListener('input', () => refusal.remove(), { once: true });
  }

  window.fetch = async (request, ...more) => {
    const form = currentForm(), route = request.url?.split('/').at(-1);
    const response = await locustsFetch(request, ...more);
    if (route === 'swarm' || route === 'stop') outdated = asked;
    // The button Stop stays disabled until the page has shown the load as stopped.
    if (route === 'stop' && response.ok) setSwarm({ state: 'stopped' });
    if (route !== 'swarm' || !form || !isEdit(form)) return response;
    const { success, message } = await response.clone().json()
      .catch(() => ({ message: `Locust failed with HTTP ${response.status}. See the tab Logs.` }));
    if (success) return response;
    showRefusal(form, message);
    return new Promise(() => {});  // on any response, Locust would close the dialog
  };

  addEventListener('DOMContentLoaded', () => {
    const fitNewForm = () => {
      const form = currentForm();
      if (!form || form === fittedForm) return;
      fittedForm = form;
      form.style.visibility = 'hidden';
      fitToLoad(form).catch(() => {}).finally(() => form.style.visibility = '');
    };
    new MutationObserver(fitNewForm).observe(document.body, { childList: true, subtree: true });
    fitNewForm();
    keepFollowing();
  });
}
