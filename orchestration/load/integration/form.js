// Under Edit, shows only the fields that the running load can change, with their current values.
// Locust itself would show what this browser sent last, and so undo the live page's clicks.

const camelCase = name => name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
let editForm;

async function fitToLoad(form) {
  const inputOf = name => form.elements[camelCase(name)];
  const fieldOf = name => inputOf(name)?.closest('.MuiFormControl-root');
  const { values, fixed, has_users: hasUsers } = await (await fetch('running-load')).json();
  for (const [name, value] of Object.entries(values)) {
    if (inputOf(name)) inputOf(name).value = value;
  }
  // Locust remembers what is sent, and would set this k again when the next test starts.
  const quorum = inputOf('write_quorum');
  if (quorum) Object.assign(quorum, { value: '', placeholder: `now ${values.write_quorum}` });
  // Removed and not hidden, because Locust would still send them.
  for (const name of fixed) fieldOf(name)?.remove();
  form.classList.toggle('without-users', !hasUsers);
}

new MutationObserver(() => {
  // Of Locust's forms for a test, only Edit has no host.
  const form = document.querySelector('form:has([name=userCount]):not(:has([name=host]))');
  if (!form || form === editForm) return;
  editForm = form;
  form.style.visibility = 'hidden';
  fitToLoad(form).finally(() => form.style.visibility = '');
}).observe(document.body, { childList: true, subtree: true });
