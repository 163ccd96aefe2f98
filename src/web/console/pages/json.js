// JSON without loss. JavaScript's numbers are exact up to 2^53 only; offsets, ids and timestamps have 64 bits.

/** A string, a mark, or a number or word. */
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s{}[\],:"]+/g;
/** Begins a string that stands for a BigInt. No text of a user has it. */
const MARK = `bigint-${crypto.getRandomValues(new Uint32Array(4)).join("-")}:`;
/** Deeper JSON is not laid out: its spaces would grow with the square of its size. */
const DEPTH_MAX = 64;

/**
 * As `JSON.parse`, but a whole number that would be rounded becomes a BigInt.
 * @param {string} text
 */
export function parse(text) {
  // Going through the tokens of a long list takes far longer than parsing it.
  if (!/\d{16}/.test(text)) return JSON.parse(text);

  /** @param {string} token */
  const isLarge = (token) => /^-?\d{16,}$/.test(token) && !Number.isSafeInteger(Number(token));
  const marked = text.replace(TOKEN, (token) => (isLarge(token) ? `"${MARK}${token}"` : token));
  if (marked.length === text.length) return JSON.parse(text);
  return JSON.parse(marked, (_, value) =>
    (typeof value === "string" && value.startsWith(MARK) ? BigInt(value.slice(MARK.length)) : value));
}

/**
 * As `JSON.stringify`, with BigInts as numbers.
 * @param {unknown} value
 * @param {number} [spaces]
 */
export function stringify(value, spaces) {
  const marked = JSON.stringify(value, (_, one) => (typeof one === "bigint" ? MARK + one : one), spaces);
  return marked.replace(new RegExp(`"${MARK}(-?\\d+)"`, "g"), "$1");
}

/**
 * JSON with a line for each value; null for other text. Only spaces change: numbers, escapes and keys stay as they are.
 * @param {string} text
 */
export function indent(text) {
  let tokens;
  try {
    JSON.parse(text);
    tokens = /** @type {string[]} */ (text.match(TOKEN));
  } catch {
    return null;
  }
  /** @param {string} token */
  const opens = (token) => token === "{" || token === "[";
  /** @param {string} token */
  const closes = (token) => token === "}" || token === "]";
  let [laid, depth, before] = ["", 0, ""];
  for (const token of tokens) {
    if (closes(token)) depth -= 1;
    const beginsLine = closes(token) ? !opens(before) : opens(before) || before === ",";
    laid += (beginsLine ? `\n${"  ".repeat(depth)}` : "") + (token === ":" ? ": " : token);
    if (opens(token)) depth += 1;
    if (depth > DEPTH_MAX) return null;
    before = token;
  }
  return laid;
}
