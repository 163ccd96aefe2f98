// Numbers, times and bytes for people.

const grouped = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });

export function number(value) {
  return value === null || value === undefined ? "–" : grouped.format(value);
}

/** `1 topic`, `2 topics`. */
export function count(value, word) {
  return `${number(value)} ${word}${value === 1 ? "" : "s"}`;
}

export function short(value) {
  const [size, unit] = [[1e9, " G"], [1e6, " M"], [1e4, " k"]].find(([size]) => value >= size) ?? [1, ""];
  return number(size === 1e4 ? value / 1e3 : value / size) + unit;
}

export function bytes(value) {
  if (value === null || value === undefined || value < 0) return "–";
  let [size, unit] = [value, 0];
  while (size >= 1024 && unit < 5) {
    size /= 1024;
    unit += 1;
  }
  return `${grouped.format(size)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB"][unit]}`;
}

export function duration(ms) {
  const seconds = Math.floor(ms / 1000);
  const [minutes, hours] = [Math.floor(seconds / 60), Math.floor(seconds / 3600)];
  if (minutes === 0) return `${seconds} s`;
  if (hours === 0) return `${minutes} min`;
  if (hours < 24) return `${hours} h ${minutes % 60} min`;
  return `${Math.floor(hours / 24)} d ${hours % 24} h`;
}

/** A time in this browser's zone. */
export function time(ms) {
  if (ms === null || ms === undefined || ms < 0) return "–";
  const two = (value, digits = 2) => String(value).padStart(digits, "0");
  const at = new Date(ms);
  const day = `${at.getFullYear()}-${two(at.getMonth() + 1)}-${two(at.getDate())}`;
  return `${day} ${two(at.getHours())}:${two(at.getMinutes())}:${two(at.getSeconds())}.${two(at.getMilliseconds(), 3)}`;
}

/** The bytes of a key, a value or a header. */
export function decode(piece) {
  return Uint8Array.from(atob(piece.data), (letter) => letter.charCodeAt(0));
}

function strictText(data, isCut) {
  try {
    // The cut may have split a letter.
    return new TextDecoder("utf-8", { fatal: true }).decode(data, { stream: isCut });
  } catch {
    return null;
  }
}

function json(text) {
  try {
    return JSON.stringify(JSON.parse(text), null, 2);
  } catch {
    return null;
  }
}

/** Sixteen bytes a line: their place, their numbers, and the letters among them. */
export function hex(data) {
  const lines = [];
  for (let at = 0; at < data.length; at += 16) {
    const row = [...data.subarray(at, at + 16)];
    const numbers = row.map((byte) => byte.toString(16).padStart(2, "0")).join(" ").padEnd(47);
    const letters = row.map((byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : "·")).join("");
    lines.push(`${at.toString(16).padStart(6, "0")}  ${numbers}  ${letters}`);
  }
  return lines.join("\n");
}

/**
 * Bytes as the reader wants them: `auto`, `text`, `json` or `hex`. With `auto`, JSON is laid out, and bytes that are no
 * text are shown as numbers.
 */
export function read(piece, as = "auto") {
  if (piece === null || piece === undefined) return "null";
  const data = decode(piece);
  if (as === "hex") return hex(data);
  const text = strictText(data, data.length < piece.size);
  if (as === "text") return text ?? new TextDecoder().decode(data);
  const control = /[\u0000-\u0008\u000e-\u001f]/;
  if (text === null || (as === "auto" && control.test(text))) return hex(data);
  return json(text) ?? text;
}

/** The same on one line. */
export function preview(piece, as) {
  if (piece === null || piece === undefined) return "null";
  const data = decode(piece).subarray(0, 300);
  const cut = { size: piece.size, data: btoa(String.fromCharCode(...data)) };
  const shown = read(cut, as === "json" ? "auto" : as);
  return shown.replace(/^[0-9a-f]{6} {2}/gm, "").replace(/\s+/g, " ");
}
