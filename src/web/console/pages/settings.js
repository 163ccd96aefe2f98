// Settings of a topic or a broker, with the place that each comes from.

import { call } from "./api.js";
import { ask } from "./dialog.js";
import { h, note } from "./dom.js";
import { inUnits, LONG_MAX } from "./format.js";
import { table } from "./table.js";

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

/**
 * @param {keyof typeof OWN} type
 * @param {string} name
 */
export async function settings(type, name) {
  const load = async () => (await call("configs", { type, name: String(name) })).configs;
  /**
   * @param {Config} config
   * @param {string | null} value
   */
  const change = async (config, value) => {
    await call("configs-alter", { type, name: String(name), configs: { [config.name]: value } });
    // The broker shows a change a moment after the controller has accepted it.
    setTimeout(async () => shown.update(await load()), 300);
  };

  /** @param {Config} config */
  async function edit(config) {
    const options = type === "loggers" ? LEVELS : config.configType === 1 ? ["true", "false"] : null;
    const kind = config.isSensitive ? "password" : config.value?.includes("\n") ? "long" : "text";
    const fields = [{ name: "value", label: config.name, value: config.value ?? "", type: kind, options, hint: config.documentation }];
    /** @param {Texts} values */
    const run = ({ value }) => change(config, value);
    if (await ask({ title: "Change a setting", fields, submit: "Save", run })) note(`${config.name} is changed.`);
  }

  /** @param {Config} config */
  async function reset(config) {
    const text = `${config.name} falls back to its inherited or default value.`;
    const run = () => change(config, null);
    if (await ask({ title: "Remove a setting", text, submit: "Remove", run })) note(`${config.name} is removed.`);
  }

  /** @param {Config} config */
  const value = (config) => (config.isSensitive ? "hidden" : config.value ?? "–");
  /** @param {Config} config */
  const isOwn = (config) => config.configSource === OWN[type];
  /** @param {Config} config */
  const actions = (config) => !config.readOnly && [
    h("button", { onclick: () => edit(config), "aria-label": `Change ${config.name}` }, "Change"), " ",
    isOwn(config) && h("button", { onclick: () => reset(config), "aria-label": `Remove ${config.name}` }, "Remove"),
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
  const shown = table({ label: `settings of ${type} ${name}`, columns, rows: await load(), sort: 2, perPage: 400 });
  return shown;
}
