// Creates and changes elements. Strings always become text nodes, and never markup.

// Control characters, and the marks that change the direction of text.
const INVISIBLE = /[\p{Cc}\p{Bidi_Control}\u2028\u2029]/gu;

/** Returns the element with this id. */
export const byId = (id) => document.getElementById(id);

/** Creates an element with properties such as `className`. A child is an element or a string. */
export function element(tag, properties = {}, ...children) {
  const node = Object.assign(document.createElement(tag), properties);
  node.append(...children);
  return node;
}

/** Writes invisible characters as escapes, so that a name cannot pass for another one. */
export function printable(text) {
  return text.replace(INVISIBLE, (c) => `\\u${c.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** Sets the text of an element. An unchanged text is left alone, so that it stays selected. */
export function setText(node, text) {
  const shown = printable(text);
  if (node.textContent !== shown) node.textContent = shown;
}

/** Fills a `dl` element with pairs of a term and a text. Returns the elements of the texts. */
export function setTerms(list, pairs) {
  while (list.children.length > pairs.length) list.lastChild.remove();
  return pairs.map(([term, text], index) => {
    const pair =
      list.children[index] ?? list.appendChild(element("div", {}, element("dt"), element("dd")));
    setText(pair.firstChild, term);
    setText(pair.lastChild, text);
    return pair.lastChild;
  });
}
