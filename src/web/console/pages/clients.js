// The cluster's clients and what each costs; with a topic in the address, its writers and readers.

import { h, heading, link, panel, redraw } from "./dom.js";
import { bytes, number, time } from "./format.js";
import { quotaLink } from "./links.js";
import { live } from "./live.js";
import { table } from "./table.js";

/** @type {Column<Client>[]} */
const WHO = [
  { title: "User", value: (one) => one.user || "(others)", show: (one) => quotaLink(one.user || "(others)", { principal: one.user }) },
  { title: "Client id", value: (one) => one.clientId, show: ({ user, clientId }) => quotaLink(clientId, { principal: user, clientId }) },
  { title: "Library", value: (one) => one.software },
  { title: "Address", value: (one) => one.address },
  { title: "Connections", value: (one) => one.connections, number: true },
];

/** @type {Column<Client>[]} */
const COSTS = [
  { title: "Requests/s", value: (one) => one.requestsPerSecond, number: true },
  { title: "In/s", value: (one) => one.bytesInPerSecond, show: (one) => bytes(one.bytesInPerSecond), number: true },
  { title: "Out/s", value: (one) => one.bytesOutPerSecond, show: (one) => bytes(one.bytesOutPerSecond), number: true },
  { title: "Thread", value: (one) => one.threadPercent, show: (one) => `${one.threadPercent.toFixed(1)} %`, number: true },
  { title: "Throttled", value: (one) => one.throttledMsPerSecond, show: (one) => `${number(one.throttledMsPerSecond)} ms/s`, number: true },
];

/** @type {Column<Client>[]} */
const USES = [
  { title: "Last write", value: (one) => one.lastWrite, show: (one) => (one.lastWrite ? time(one.lastWrite) : "") },
  { title: "Last read", value: (one) => one.lastRead, show: (one) => (one.lastRead ? time(one.lastRead) : "") },
];

let showsOwn = false;

/** @param {Event & { target: HTMLInputElement }} event */
function switchOwn(event) {
  showsOwn = event.target.checked;
  redraw(event);
}

/**
 * @param {string | undefined} topic
 * @param {Answers["clients"]} answer
 */
function list(topic, { clients, since }) {
  const columns = [...WHO, ...(topic ? USES : COSTS)];
  const text = topic ? `Uses before ${time(since)} may be missing.` : "Thread is the brokers' work for a client, in percent of one thread.";
  const key = (/** @type {Client} */ one) => `${one.user} ${one.clientId} ${one.address}`;
  const label = topic ? "clients of the topic" : "clients";
  const rows = clients.filter((one) => topic || showsOwn || !one.isOwn);
  const checkbox = h("input", { type: "checkbox", checked: showsOwn, onchange: switchOwn });
  const tools = topic ? [] : [h("label", {}, checkbox, "Show the cluster's own connections")];
  return [h("p", { class: "faint" }, text), table({ label, columns, rows, key, tools, sort: topic ? 5 : 8, down: true, empty: "No client is known." })];
}

/** @param {string[]} path */
export function show([topic]) {
  const title = topic
    ? heading(`Clients of ${topic}`, { above: link(topic, "topics", topic) })
    : heading("Clients", { text: "Who is connected, and what each client costs." });
  return [title, panel("", live("clients", { topic }, (answer) => list(topic, answer)))];
}
