// The browser's storage. It may be full or forbidden, and the page then works without it.

/** Return the stored value, or undefined. */
export const stored = (name) => withStorage((storage) => JSON.parse(storage.getItem(name))) ?? undefined;
export const store = (name, value) => withStorage((storage) => storage.setItem(name, JSON.stringify(value)));
export const forget = (name) => withStorage((storage) => storage.removeItem(name));

export const namesWith = (prefix) => (withStorage(Object.keys) ?? []).filter((name) => name.startsWith(prefix));
export const forgetAll = (prefix) => namesWith(prefix).forEach(forget);

function withStorage(use) {
  try {
    return use(localStorage);
  } catch {
    return undefined;
  }
}
