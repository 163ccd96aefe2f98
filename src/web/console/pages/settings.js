// Settings of a topic or a broker, with the place that each comes from.

import { call } from "./api.js";
import { action, ask, warning } from "./dialog.js";
import { h } from "./dom.js";
import { inUnits, LONG_MAX } from "./format.js";
import { live } from "./live.js";
import { table } from "./table.js";
import { amounts } from "./typed.js";

/**
 * Kafka's numbers of the places. Their order puts what somebody has set before the defaults.
 * @type {Record<number, string>}
 */
const SOURCES = {
  1: "this topic", 2: "this broker, dynamic", 3: "all brokers, dynamic", 4: "the broker's file", 5: "default", 6: "this logger",
  7: "client metrics", 8: "this group",
};
const OWN = { topic: 1, broker: 2, loggers: 6 };
const LEVELS = ["TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL"];
/** Kafka's number of this type of settings. */
const BOOLEAN = 1;
/** The settings that delete records when they are lowered, and those that may do so with any change. */
const LIMIT = /^(log\.)?retention\.(ms|bytes)$/;
const POLICY = /^(log\.)?cleanup\.policy$/;

/** @typedef {{ type: keyof typeof OWN, name: string }} Owner */

/**
 * A limit in words, with its unit however small it is.
 * @param {string} name
 * @param {string} value
 */
function inWords(name, value) {
  return inUnits(name, value) || `${value} ${name.endsWith(".ms") ? "milliseconds" : "bytes"}`;
}

/**
 * Says what is lost if `config` gets `value`; nothing if the change is harmless.
 * @param {Config} config
 * @param {string} value
 */
function loss({ name, value: present }, value) {
  if (POLICY.test(name)) return value !== present && `With the policy ${value}, the brokers may delete records that they have kept so far.`;

  /** @param {string | null} text */
  const limit = (text) => (text === null || Number(text) < 0 ? Infinity : Number(text));
  if (!(limit(value) < limit(present))) return false;
  const lowered = `${name} becomes ${inWords(name, value)}${present === null ? "" : `, in place of ${inWords(name, present)}`}.`;
  if (name === "undo.window.ms") return `${lowered} Older deletions can then no longer be undone.`;
  return LIMIT.test(name) && `${lowered} The records beyond that are deleted.`;
}

/**
 * What the node needs to refuse a change of a setting, or of a topic, that is no longer the one on the page.
 * @param {Owner} owner
 * @param {Config} config
 */
async function asSeen(owner, config) {
  const id = owner.type === "topic" ? (await call("topic", { topic: owner.name })).id : null;
  return { ...owner, id, seen: { [config.name]: config.value } };
}

/**
 * @param {Owner} owner
 * @param {Config} config
 */
async function edit(owner, config) {
  const { name, configType } = config;
  const seen = await asSeen(owner, config);
  const options = owner.type === "loggers" ? LEVELS : configType === BOOLEAN ? ["true", "false"] : null;
  const type = config.isSensitive ? "password" : config.value?.includes("\n") ? "long" : "text";
  const fields = [{ name: "value", label: name, value: config.value ?? "", type, options, hint: config.documentation }];

  /** @param {Texts} typed */
  async function preview(typed) {
    const value = (await amounts({ [name]: typed.value }))[name];
    const lost = loss(config, value);
    return { shown: lost && warning(lost), value };
  }
  return ask({
    title: "Change a setting", fields, submit: "Save", preview, done: `${name} is changed.`,
    run: (_, change, { value }) => change("configs-alter", { ...seen, configs: { [name]: value } }),
  });
}

/**
 * @param {Owner} owner
 * @param {Config} config
 */
async function remove(owner, config) {
  const { name } = config;
  const seen = await asSeen(owner, config);
  const mayDelete = LIMIT.test(name) || POLICY.test(name);
  const text = `${name} falls back to its inherited or default value.${mayDelete ? " If that keeps less, records are deleted." : ""}`;
  return ask({
    title: "Remove a setting", text, submit: "Remove", danger: mayDelete, done: `${name} is removed.`,
    run: (_, change) => change("configs-alter", { ...seen, configs: { [name]: null } }),
  });
}

/**
 * @param {keyof typeof OWN} type
 * @param {string} name
 */
export function settings(type, name) {
  const owner = { type, name };
  /** @param {Config} config */
  const value = (config) => (config.isSensitive ? "hidden" : config.value ?? "–");
  /** @param {Config} config */
  const isOwn = (config) => config.configSource === OWN[type];
  /** @param {Config} config */
  const actions = (config) => !config.readOnly && [
    action("Change", () => edit(owner, config), { "aria-label": `Change ${config.name}` }), " ",
    isOwn(config) && action("Remove", () => remove(owner, config), { "aria-label": `Remove ${config.name}` }),
  ];
  /** @param {Config} config */
  const source = (config) => SOURCES[config.configSource] ?? "–";
  /** @type {Column<Config>[]} */
  const columns = [
    { title: "Setting", value: (config) => config.name, show: (config) => h("span", { title: config.documentation }, config.name) },
    { title: "Value", value, show: (config) => [h(isOwn(config) ? "strong" : "span", { class: "mono", title: value(config) },
      config.value === LONG_MAX ? "no limit" : value(config)), " ", config.value !== LONG_MAX && h("span", { class: "faint" }, inUnits(config.name, config.value))] },
    { title: "From", value: (config) => `${config.configSource} ${source(config)} ${config.name}`,
      show: (config) => h("span", { class: source(config) === "default" && "faint" }, source(config)) },
    { title: "", show: (config) => actions(config) || "" },
  ];
  return live("configs", owner, ({ configs }) => table({ label: `settings of ${type} ${name}`, columns, rows: configs, sort: 2, perPage: 400 }));
}
