// Creates elements with function calls, and updates the page to match a new tree.

const SVG = 'http://www.w3.org/2000/svg';

/** The event handlers that elements can have. */
const HANDLERS = [
  'onclick', 'oninput', 'onchange', 'onsubmit', 'onkeydown', 'onpointerdown', 'onpointermove',
  'onpointerup',
  'onpointerleave', 'onclose',
];

function fill(element, properties, children) {
  for (const [name, value] of Object.entries(properties ?? {})) {
    if (name.startsWith('on')) {
      element[name] = value;
    } else if (name === 'style') {
      // The page's security policy forbids style attributes as text.
      for (const [key, one] of Object.entries(value)) element.style.setProperty(key, one);
    } else if (value === true) {
      element.setAttribute(name, '');
    } else if (value !== false && value !== undefined && value !== null) {
      element.setAttribute(name, value);
    }
  }
  for (const child of children.flat(Infinity)) {
    if (child !== undefined && child !== null && child !== false) element.append(child);
  }
  return element;
}

/** Creates an HTML element. */
export const h = (tag, properties, ...children) =>
  fill(document.createElement(tag), properties, children);

/** Creates an SVG element. */
export const svg = (tag, properties, ...children) =>
  fill(document.createElementNS(SVG, tag), properties, children);

const keyOf = (node) =>
  (node.nodeType === Node.ELEMENT_NODE ? node.getAttribute('data-key') : null);

/**
 * Updates `old`, which is in the page, to match `fresh`. Existing elements are kept where possible,
 * so that focus, input and scroll positions are preserved. Elements with the same `data-key` count
 * as the same. If both have the same `data-content`, their children are assumed to be equal.
 */
export function update(old, fresh) {
  if (old.nodeName !== fresh.nodeName || keyOf(old) !== keyOf(fresh)) {
    old.replaceWith(fresh);
    return fresh;
  }
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data;
    return old;
  }
  const isSame = old.hasAttribute('data-content') &&
    old.getAttribute('data-content') === fresh.getAttribute('data-content');
  for (const { name, value } of [...fresh.attributes]) {
    if (old.getAttribute(name) === value) continue;
    // Setting cssText is not affected by the policy on style attributes.
    if (name === 'style') old.style.cssText = value;
    else old.setAttribute(name, value);
  }
  for (const { name } of [...old.attributes]) {
    if (!fresh.hasAttribute(name) && !(old.nodeName === 'DETAILS' && name === 'open')) {
      old.removeAttribute(name);
    }
  }
  for (const name of HANDLERS) {
    if (old[name] !== fresh[name]) old[name] = fresh[name];
  }
  // A select forgets its value when the option moves to `old`.
  const wanted = fresh.value;
  if (!isSame) updateChildren(old, fresh);
  if ('value' in fresh && old !== document.activeElement && old.value !== wanted) {
    old.value = wanted;
  }
  if ('checked' in fresh && old.checked !== fresh.checked) old.checked = fresh.checked;
  return old;
}

/** What a child is recognised by. Otherwise "Save" could become "Discard" during a click. */
const identityOf = (child) =>
  keyOf(child) ?? (child.nodeName === 'BUTTON' ? `button ${child.textContent}` : null);

/** For the children of `fresh` that `old` has too, the child of `old`. */
function pairChildren(old, fresh) {
  const unpaired = new Map();
  for (const child of old.children) {
    const identity = identityOf(child);
    if (identity !== null) unpaired.set(identity, [...unpaired.get(identity) ?? [], child]);
  }
  const pairs = [...fresh.children]
    .map((child) => [child, unpaired.get(identityOf(child))?.shift()]);
  return new Map(pairs.filter(([, same]) => same));
}

/** Removes a node, and returns the one after it. */
function drop(node) {
  const after = node.nextSibling;
  node.remove();
  return after;
}

function updateChildren(old, fresh) {
  const pairs = pairChildren(old, fresh);
  const paired = new Set(pairs.values());
  let next = old.firstChild;
  for (const child of [...fresh.childNodes]) {
    const same = pairs.get(child);
    // What has gone is removed first, because an element that is moved loses the focus.
    while (next && !paired.has(next) && (same || keyOf(next) !== null)) next = drop(next);
    if (same) {
      if (same !== next) old.insertBefore(same, next);
      next = update(same, child).nextSibling;
    } else if (next && keyOf(child) === null && !paired.has(next)) {
      next = update(next, child).nextSibling;
    } else {
      old.insertBefore(child, next);
    }
  }
  while (next) next = drop(next);
}
