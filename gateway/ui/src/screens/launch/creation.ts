/** Creates and starts an instance with the options of options.tsx, in the same steps as `covey launch`. */
import { apiUrl, change, createdInstance, get, messageOf, post, undoCreations } from "../../data/api";
import { command, shellWord } from "../../data/format";
import { instanceUrl } from "../../data/instances";
import { maskAssignment } from "../../data/secrets";
import type {
  Config,
  CreateInstanceRequest,
  CreateStorageVolumeRequest,
  Devices,
  Input,
  Instance,
  InstanceSource,
  Placement,
  StorageVolume,
  UpdateInstanceRequest,
  UpdateInstanceStateRequest,
} from "../../data/types";
import { volumeUrl, volumesUrl } from "../../data/volumes";
import type { Options } from "./options";

/** The address of an application to which its published ports connect. */
const PUBLISHED_ADDRESS = "169.254.80.1";
const VOLUME = /^(?:(\/[^:]*)|(?:([^:/.][^:/]*)\/)?([^:/.][^:/]*)):(\/[^:]*)(?::(ro|rw))?$/;
const PORT = /^(?:(.+):)?([\d,-]+):([\d,-]+)(?:\/(tcp|udp))?$/;

type Body = Pick<CreateInstanceRequest, "config" | "devices">;

function entriesOf(text: string): string[] {
  return text
    .split("\n")
    .map((line) => line.trimStart())
    .filter((line) => line && !line.startsWith("#"));
}

/** Joins the lines of a quoted value. An entry is undefined if its quote is not closed at the end of a later line. */
function variableEntries(text: string): (string | undefined)[] {
  const [lines, entries] = [text.split("\n").reverse(), [] as (string | undefined)[]];
  while (lines.length > 0) {
    const line = (lines.pop() ?? "").trimStart();
    const [, name = "", quote, first = ""] = /^([^#=][^=]*=)(["'])(.*)$/s.exec(line) ?? [];
    if (quote && !first.includes(quote)) {
      const parts = [first];
      while (lines.length > 0 && !parts.at(-1)?.includes(quote)) {
        parts.push(lines.pop() ?? "");
      }
      const [value = "", ...after] = parts.join("\n").split(quote);
      entries.push(after.length === 1 && !after[0]?.trim() ? name + value : undefined);
    } else if (line && !line.startsWith("#")) {
      entries.push(line);
    }
  }
  return entries;
}

function variablesOf({ variables, longVariables }: Options): (string | undefined)[] {
  const filled = longVariables.filter(([name, value]) => name || value);
  return [...variableEntries(variables), ...filled.map(([name, value]) => `${name.trim()}=${value}`)];
}

/** The flags of the equivalent command. */
export function optionWords(options: Options): string[] {
  return [
    ...variablesOf(options).map((one) => command`--env ${maskAssignment(one ?? "")}`),
    ...entriesOf(options.volumes).map((one) => command`--volume ${one.trim()}`),
    ...entriesOf(options.ports).map((one) => command`--publish ${one.trim()}`),
  ];
}

/** The keys environment.* cannot hold empty values or line breaks. */
function fitsKey(value: string): boolean {
  return /^\P{Cc}+$/u.test(value);
}

/** The error quotes nothing, which may be a secret. */
function parseVariables(options: Options): Map<string, string> {
  return new Map(
    variablesOf(options).map((text, index) => {
      if (text === undefined) {
        throw new Error(`Variables: entry ${index + 1} opens a quote, so the next such quote must end a later line`);
      }
      const [, name, value = ""] = /^([^\s="']+)=(.*)$/s.exec(text) ?? [];
      if (!name) {
        throw new Error(`Variables: entry ${index + 1} must be NAME=VALUE, without spaces or quotes in the name`);
      }
      return [name, value];
    }),
  );
}

function withVariables(config: Config, options: Options): Config {
  const [result, words] = [{ ...config }, [config["oci.environment"] ?? ""]];
  for (const [name, value] of parseVariables(options)) {
    if (fitsKey(value)) {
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
  if (/\b0+\b/.test(`${outer},${inner}`)) {
    throw new Error(`Published ports: "${text}" needs ports from 1 to 65535`);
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

async function findVolume({ pool = "", source }: Config, project: string): Promise<StorageVolume | undefined> {
  return (await get<StorageVolume[]>(volumesUrl(pool, { project, recursion: 1 }))).find(({ name }) => name === source);
}

/** Names of disk devices. */
export interface Disks {
  /** Their volumes do not exist yet. */
  missing: string[];
  /** They get initial.copy if the instance is an application. */
  fillable: string[];
}

export async function withOptions(
  body: Body,
  options: Options,
  { project, rootPool }: Record<"project" | "rootPool", string>,
): Promise<Body & { disks: Disks }> {
  const [config, devices] = [withVariables(body.config, options), { ...body.devices }];
  const disks: Disks = { missing: [], fillable: [] };
  for (const [index, text] of entriesOf(options.ports).entries()) {
    devices[`port${index}`] = portDevice(text);
  }
  const given = entriesOf(options.volumes).map((text) => diskDevice(text, rootPool));
  for (const [index, disk] of given.entries()) {
    const [name, volume] = [`volume${index}`, disk.pool ? await findVolume(disk, project) : undefined];
    devices[name] = disk;
    if (disk.pool && !volume) {
      disks.missing.push(name);
    }
    // Filling would replace the owner and mode that the volume's creator has chosen.
    if (disk.pool && !disk.readonly && !["uid", "gid", "mode"].some((key) => volume?.config[`initial.${key}`])) {
      disks.fillable.push(name);
    }
  }
  return { config, devices, disks };
}

interface Creation {
  project: string;
  target: string;
  request: Body & { name: string; source: Input<InstanceSource> };
  options: Options;
  disks: Disks;
  starts: boolean;
}

/**
 * Creates the missing volumes on the member that a dry run chooses, so that the instance never exists without its
 * disks. Adds the URL of each new volume to `created`.
 */
async function createVolumes({ project, target, request, disks }: Creation, created: string[]): Promise<void> {
  const devices = Object.fromEntries(Object.entries(request.devices).filter(([name]) => !disks.missing.includes(name)));
  const trial = apiUrl("/instances", { project, target, "dry-run": 1 });
  const { member, members } = await post<Placement, CreateInstanceRequest>(trial, { ...request, devices });
  if (!member) {
    throw new Error(
      ["No member can take the instance", ...members.map((one) => `${one.member}: ${one.why}`)].join("; "),
    );
  }
  const location = member === "none" ? "" : member;
  for (const { pool = "", source: name = "" } of disks.missing.map((device) => request.devices[device] ?? {})) {
    const url = volumeUrl({ pool, project, name, location });
    if (!created.includes(url)) {
      await change<CreateStorageVolumeRequest>("POST", volumesUrl(pool, { project, target: location }), { name }).catch(
        (error: unknown) => {
          throw new Error(`${messageOf(error)}; if the project has limits.disk, first create the volume with a size`);
        },
      );
      created.push(url);
    }
  }
}

function filledDisks({ request, disks }: Creation): Devices {
  return Object.fromEntries(disks.fillable.map((name) => [name, { ...request.devices[name], "initial.copy": "true" }]));
}

/** For other images, only the new instance shows whether it is an application. */
function isFromRegistry({ request: { source } }: Creation): boolean {
  return source.protocol === "oci";
}

/** Names the first option that only an application supports. */
function applicationNeed(options: Options): string | undefined {
  const [port] = entriesOf(options.ports);
  if (port) {
    return `The published port ${port.trim()}`;
  }
  const [name, value] = [...parseVariables(options)].find(([, text]) => !fitsKey(text)) ?? [];
  const reason = value ? "has several lines or control characters" : "is empty";
  return name && `The variable ${name}, which ${reason},`;
}

async function complete(named: Pick<Instance, "project" | "name">, creation: Creation): Promise<void> {
  const { config } = await get<Instance>(instanceUrl(named));
  const isApplication = Boolean(config["volatile.container.oci"]);
  const need = applicationNeed(creation.options);
  if (need && !isApplication) {
    throw new Error(`${need} needs an OCI image`);
  }
  if (isApplication && !isFromRegistry(creation) && creation.disks.fillable.length > 0) {
    await change<UpdateInstanceRequest>("PATCH", instanceUrl(named), { devices: filledDisks(creation) });
  }
}

/** Returns the instance's name. A launch with any of the options keeps nothing if it fails. */
export async function create(creation: Creation): Promise<string> {
  const { project, target, request, options, disks, starts } = creation;
  const [hasOptions, created, named] = [optionWords(options).length > 0, [] as string[], { project, name: "" }];
  try {
    if (disks.missing.length > 0) {
      await createVolumes(creation, created);
    }
    const devices = { ...request.devices, ...(isFromRegistry(creation) && filledDisks(creation)) };
    const operation = await change<CreateInstanceRequest>("POST", apiUrl("/instances", { project, target }), {
      ...request,
      devices,
    });
    named.name = request.name || createdInstance(operation);
    created.unshift(instanceUrl(named));
    if (hasOptions) {
      await complete(named, creation);
    }
    if (starts) {
      await change<UpdateInstanceStateRequest>("PUT", instanceUrl(named, "/state"), { action: "start" });
    }
  } catch (error) {
    if (created.length === 0) {
      throw error;
    }
    throw new Error(
      hasOptions
        ? `${messageOf(error).split("\n")[0]}; ${await undoCreations(created)}`
        : `${named.name} was created, but did not start: ${messageOf(error)}`,
      { cause: error },
    );
  }
  return named.name;
}
