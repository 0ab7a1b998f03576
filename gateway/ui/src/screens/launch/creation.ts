/** Creates and starts an instance with the options of options.tsx, in the same steps as `covey launch`. */
import { apiUrl, change, createdInstance, get, messageOf, segments } from "../../data/api";
import { command, shellWord } from "../../data/format";
import { instanceUrl } from "../../data/instances";
import type { Config, Devices, Instance } from "../../data/types";
import type { Options } from "./options";

/** The address of an application to which its published ports connect. */
const PUBLISHED_ADDRESS = "169.254.80.1";
const VOLUME = /^(?:(\/[^:]*)|(?:([^:/.][^:/]*)\/)?([^:/.][^:/]*)):(\/[^:]*)(?::(ro|rw))?$/;
const PORT = /^(?:(.+):)?([\d,-]+):([\d,-]+)(?:\/(tcp|udp))?$/;

interface Body {
  config: Config;
  devices: Devices;
}

function entriesOf(text: string): string[] {
  return text
    .split("\n")
    .map((line) => line.trimStart())
    .filter((line) => line && !line.startsWith("#"));
}

function variablesOf({ variables, longVariables }: Options): string[] {
  const filled = longVariables.filter(([name, value]) => name || value);
  return [...entriesOf(variables), ...filled.map(([name, value]) => `${name.trim()}=${value}`)];
}

/** The flags of the equivalent command. */
export function optionWords(options: Options): string[] {
  return [
    ...variablesOf(options).map((one) => command`--env ${one}`),
    ...entriesOf(options.volumes).map((one) => command`--volume ${one.trim()}`),
    ...entriesOf(options.ports).map((one) => command`--publish ${one.trim()}`),
  ];
}

/** The keys environment.* cannot hold empty values or line breaks. The error quotes nothing, which may be a secret. */
function withVariables(config: Config, options: Options): Config {
  const variables = new Map(
    variablesOf(options).map((text, index) => {
      const [, name, value = ""] = /^([^\s=]+)=(.*)$/s.exec(text) ?? [];
      if (!name) {
        throw new Error(`Variables: entry ${index + 1} must be NAME=VALUE, without spaces in the name`);
      }
      return [name, value];
    }),
  );
  const [result, words] = [{ ...config }, [config["oci.environment"] ?? ""]];
  for (const [name, value] of variables) {
    if (/^\P{Cc}+$/u.test(value)) {
      result[`environment.${name}`] = value;
    } else {
      words.push(shellWord(`${name}=${value}`));
    }
  }
  return words.length > 1 ? { ...result, "oci.environment": words.join(" ").trimStart() } : result;
}

function portDevice(text: string): Config {
  const [, address = "0.0.0.0", outer, inner, protocol = "tcp"] = PORT.exec(text.trim()) ?? [];
  if (!outer) {
    throw new Error(`Published ports: "${text}" must be [ADDRESS:]HOST_PORT:PORT[/udp]`);
  }
  return {
    type: "proxy",
    listen: `${protocol}:${address}:${outer}`,
    connect: `${protocol}:${PUBLISHED_ADDRESS}:${inner}`,
  };
}

function diskDevice(text: string, rootPool: string): Config {
  const [, hostPath, pool = rootPool, volume = "", path, mode] = VOLUME.exec(text.trim()) ?? [];
  if (!path) {
    throw new Error(`Volumes: "${text}" must be [POOL/]VOLUME:/PATH[:ro] or /HOST_PATH:/PATH[:ro]`);
  }
  return {
    type: "disk",
    path,
    ...(hostPath ? { source: hostPath } : { source: volume, pool }),
    ...(mode === "ro" && { readonly: "true" }),
  };
}

function volumesUrl(disk: Config, query: Record<string, string>, name = ""): string {
  return apiUrl(segments`/storage-pools/${disk.pool ?? ""}/volumes/custom` + (name && segments`/${name}`), query);
}

async function isMissing(disk: Config, project: string): Promise<boolean> {
  const listed = disk.pool && (await get<{ name: string }[]>(volumesUrl(disk, { project, recursion: "1" })));
  return Array.isArray(listed) && !listed.some(({ name }) => name === disk.source);
}

/** The disks whose volumes do not exist yet are in `missing`, because their member is known only after placement. */
export async function withOptions(
  body: Body,
  options: Options,
  { project, rootPool }: Record<"project" | "rootPool", string>,
): Promise<Body & { missing: Devices }> {
  const [config, devices, missing] = [withVariables(body.config, options), { ...body.devices }, {} as Devices];
  for (const [index, text] of entriesOf(options.ports).entries()) {
    devices[`port${index}`] = portDevice(text);
  }
  const disks = entriesOf(options.volumes).map((text) => diskDevice(text, rootPool));
  for (const [index, disk] of disks.entries()) {
    ((await isMissing(disk, project)) ? missing : devices)[`volume${index}`] = disk;
  }
  return {
    config: { ...(disks.some(({ pool }) => pool) && { "volumes.follow": "true" }), ...config },
    devices,
    missing,
  };
}

type Named = Pick<Instance, "project" | "name">;

/** Adds the URL of each new volume to `created`. */
async function complete(named: Named, options: Options, missing: Devices, created: string[]): Promise<void> {
  const { config, expanded_config, location } = await get<Instance>(instanceUrl(named));
  const isApplication = Boolean(config["volatile.container.oci"]);
  const needsApplication = entriesOf(options.ports).length > 0 || config["oci.environment"];
  if (needsApplication && !(isApplication && expanded_config["oci.streams"])) {
    throw new Error("Ports, and empty or multi-line variables, need an OCI image and version 0.3 on all members");
  }
  const place = { project: named.project, target: location === "none" ? "" : location };
  const devices: Devices = {};
  for (const [name, disk] of Object.entries(missing)) {
    const url = volumesUrl(disk, place, disk.source);
    if (!created.includes(url)) {
      await change("POST", volumesUrl(disk, place), { name: disk.source });
      created.push(url);
    }
    devices[name] = { ...disk, ...(isApplication && !disk.readonly && { "initial.copy": "true" }) };
  }
  if (created.length > 0) {
    await change("PATCH", instanceUrl(named), { devices });
  }
}

/** Returns a sentence about the outcome. */
async function undo(urls: string[]): Promise<string> {
  try {
    for (const url of urls) {
      await change("DELETE", url);
    }
    return "nothing was kept";
  } catch (error) {
    return `the instance or its new volumes remain: ${messageOf(error)}`;
  }
}

interface Creation {
  project: string;
  target: string;
  request: Body & { name: string };
  options: Options;
  missing: Devices;
  starts: boolean;
}

/** Returns the instance's name. A launch with any of the options keeps nothing if it fails. */
export async function create({ project, target, request, options, missing, starts }: Creation): Promise<string> {
  const operation = await change("POST", apiUrl("/instances", { project, target }), request);
  const named = { project, name: request.name || createdInstance(operation) };
  const [hasOptions, created] = [optionWords(options).length > 0, [] as string[]];
  try {
    if (hasOptions) {
      await complete(named, options, missing, created);
    }
    if (starts) {
      await change("PUT", instanceUrl(named, "/state"), { action: "start" });
    }
  } catch (error) {
    throw new Error(
      hasOptions
        ? `${messageOf(error).split("\n")[0]}; ${await undo([instanceUrl(named), ...created])}`
        : `${named.name} was created, but did not start: ${messageOf(error)}`,
    );
  }
  return named.name;
}
