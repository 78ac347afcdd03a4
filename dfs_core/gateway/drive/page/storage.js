// The browser's storage. It may be full or forbidden, and the page then works without it.

/** Return the stored value, or undefined. */
export const stored = (name) => withStorage((storage) => JSON.parse(storage.getItem(name))) ?? undefined;
export const store = (name, value) => withStorage((storage) => storage.setItem(name, JSON.stringify(value)));
export const forget = (name) => withStorage((storage) => storage.removeItem(name));

export function forgetAll(prefix) {
  for (const name of withStorage(Object.keys) ?? []) if (name.startsWith(prefix)) forget(name);
}

function withStorage(use) {
  try {
    return use(localStorage);
  } catch {
    return undefined;
  }
}
